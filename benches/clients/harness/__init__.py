"""Selects the rows, measures them and prints the table."""
