"""The code of `guide-test`."""
