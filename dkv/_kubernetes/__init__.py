"""The Helm chart, and what its pods run.

A pod joins when it starts (joining.py), and ends only when the cluster can spare it (stopping.py).
That makes scaling, rollouts and evictions safe without an operator. Before Helm changes anything,
a job checks the change and completes the Secret (preparing.py).
"""
