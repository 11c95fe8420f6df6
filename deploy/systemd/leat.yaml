# The keys are the flags of "leat serve --help". Validate a change before you restart:
#
#   sudo -u leat leat serve --config /etc/leat/leat.yaml --check

dir: /var/lib/leat/data

# Only root and the user leat can connect, from this host and without a password.
# To admit every user of this host, add "no-authentication: true".
listen: 127.0.0.1:9092

# To serve other hosts, replace the address above and enable TLS and authentication.
# The user leat must be able to read the files.
#listen: ":9092"
#advertise: h1.example.com:9092
#tls-cert: /etc/leat/cert.pem
#tls-key: /etc/leat/key.pem
#admin: admin
#admin-password-file: /etc/leat/admin-password

# To run as a cluster node, also set these.
#node-id: 1
#raft-listen: ":7001"
#raft-advertise: h1.example.com:7001
#raft-tls-ca: /etc/leat/ca.pem
#seeds: 1=h1.example.com:7001,2=h2.example.com:7001,3=h3.example.com:7001

# Object storage, for tiered storage and the continuous backup of a standalone node. Put its
# credentials in /etc/leat/leat.env, with the mode 0600. Do not set bucket-take-over here.
#bucket: s3://name/prefix
#bucket-key-file: /etc/leat/bucket.key
# Unique to this deployment. A replacement host with the same name resumes the backup.
#bucket-name: orders-production

# Prometheus metrics, /healthz and /readyz.
#metrics: 127.0.0.1:9308
