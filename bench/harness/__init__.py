"""What the benchmarks and the tests in Python share. It needs Linux, and only Python's own library.

command     the usual flags, and tables in Markdown
processes   a directory and ports for one measurement; starting, waiting, processor time and memory
memory      limits of memory, and how close a process came to its own
servers     the processes of a test, MinIO among them, and a network of its own
systems     Norn standalone and the peers
cluster     a Norn cluster of any size
slow_bucket a directory that is read like S3, with its latency
usage       processor time and memory of each role, over time
client      HTTP: queries, remote write and metrics
wire        protobuf and snappy
promload    the load generator
"""
