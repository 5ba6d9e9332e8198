"""What `provision` knows of earlier releases: the version check, and one module with the conversions for each."""
