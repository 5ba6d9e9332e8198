"""The fast path serves simple reads and writes directly. All other requests go to the aiohttp handler."""
