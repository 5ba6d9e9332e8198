"""A package, so that pytest destroys the shared cluster before it runs the other long tests."""
