"""Export and import: the formats of files, the reader of a Redis, and how records are stored."""
