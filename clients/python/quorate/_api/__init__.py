"""The methods of `Client`, with one module for each subject."""
