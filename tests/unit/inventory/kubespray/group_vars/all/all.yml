bin_dir: /usr/local/bin
