"""Tables, sentences and pictures for terminals, notebooks and the page of `dkv watch`."""
