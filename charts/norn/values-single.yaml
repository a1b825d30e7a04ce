# One pod with one volume and no bucket, for a laptop or a small site. It requests 512 MiB; nothing is replicated.
mode: single
