"""What the Python tests share: a cluster, an MQTT client and an issuer of tokens.

A script imports this package after it has put the folder `tests` on its path. A shell script sets PYTHONPATH instead.

    sys.path.insert(0, str(Path(__file__).resolve().parents[1]))
"""
