# One pod of Norn, without a bucket.
norn:
  mode: single
