"""Code that the `provision` and `federate` command lines share. No cluster service imports it."""
