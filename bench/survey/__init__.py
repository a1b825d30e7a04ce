"""The rows of `features.py`. A group of rows shares its systems and their data, and runs once for each size.

trial       one group at one size, and the three ways to time a row
lineup      starts Norn's layouts and the peers
answers     what is compared, and how closely
results     the table
inputs      the series of pods
asking      queries and lists as rows

The groups:

heads       queries, lists and exports of recent samples; `exports` has the interfaces for the last
past        blocks of yesterday, and two weeks with downsampled blocks
pushes      remote write, OTLP and batch jobs
scraping    each format, which `exposition` renders, and then metadata and federation
rules       their evaluation, and the lists of rules and alerts
alerting    silences and alerts in an Alertmanager
targets     the list of targets
commands    checks and tests of files
restarts    start and stop

To add a row, add it to the table of its group. A new group also goes into GROUPS in features.py.
"""
