"""The work behind `dkv.history`: recording calls, and checking them."""
