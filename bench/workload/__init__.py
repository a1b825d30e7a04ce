"""The parts of queries.py.

samples     series whose values are functions of time
kubernetes  the data set for kube-prometheus
data_sets   the other data sets, and the list of all
files       reads rule files and dashboards
suites      the queries
store       the directory with the loaded systems
load        fills that directory
measure     processor time, memory and answers of queries
live        what rules cost when the systems evaluate them themselves
"""
