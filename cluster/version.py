"""The version of Hanse. The Python packages, the host releases and every stored file take it from here."""

VERSION = "0.6.0"
