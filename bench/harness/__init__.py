"""What all benchmarks share. It needs Linux, and only Python's own library.

command     the usual flags, and tables in Markdown
processes   a directory and ports for one measurement; starting, waiting, processor time and memory
systems     Norn standalone and the peers
cluster     a Norn cluster of any size
usage       processor time and memory of each role, over time
client      HTTP: queries, remote write and metrics
wire        protobuf and snappy
promload    the load generator
"""
