"""Compares a disturbed Norn with an undisturbed twin; docs/twin-test.md says how.

world         the targets, their discovery, and the receivers of notifications
setup         the configuration and the rules, with their edits
link          a network link that can be cut
twins         the processes of Norn, and Prometheus
faults        what happens to Norn alone
history       the comparison of what both have stored and sent
long_outages  a test of its own: kube-prometheus's rules after ten minutes of outage
"""
