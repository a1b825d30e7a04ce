"""The overload test: accidents against real processes with memory limits, beside a team that does nothing wrong.

__main__    one seed's schedule, and the checks of the promise
processes   the cluster, its memory limits and its bucket
accidents   what senders, targets, readers and rules do wrong
bystander   the innocent writer, query and alert
"""
