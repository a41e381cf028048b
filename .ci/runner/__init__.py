"""The code of `.ci/test`. A *step* runs commands and counts their tests, and a *part* is a list of steps."""
