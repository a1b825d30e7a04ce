"""Data sets, and the parts of the benchmarks that use them. They need the packages of bench/requirements.txt.

samples     series whose values are functions of time
kubernetes  the data set for kube-prometheus
data_sets   the other data sets, and the list of all
files       reads rule files and dashboards
suites      the queries
objectives  generated rules
chart       the chart's memory limits

For queries.py:

store       the directory with the loaded systems
load        fills that directory
measure     processor time, memory and answers of queries
live        what rules cost when the systems evaluate them themselves

For long_ranges.py:

history     a month of any size, and its way into each system

For counts.py and catalogue.py:

past_blocks a catalogue with the blocks of years
pod_api     Kubernetes's API for pods that replace one another

For the loads in real time, which are writes.py, scraping.py, whole_job.py and crowd.py:

pods        a data set of equal targets
targets     serves a data set as scrape targets, and checks what was stored
senders     pushes it
monitors    systems that scrape and evaluate rules
viewers     dashboards that stay open
grafana     viewers who refresh and cancel as Grafana does
monitored   a system with a history, and a hub in front of it
incident    people who open heavy dashboards at once
"""
