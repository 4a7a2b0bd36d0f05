"""The work behind `Ring.analyze`. Needs NumPy."""
