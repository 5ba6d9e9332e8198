"""Download, verify and unpack Debian packages without apt, dpkg or root."""
