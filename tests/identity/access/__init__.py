"""A property test of access control: generated rules and logins against a model of the manual."""
