#!/bin/sh
# Creates the files that the containers in deploy/compose.yaml share: the cluster's certificates and secrets in /secrets, and the load
# balancer's certificate in /certificate. The certificates are valid for ten years. These volumes hold the only copies.
set -eu
umask 077
trap 'rm -f /tmp/ca.key /tmp/request /tmp/extensions' EXIT

if [ ! -e /certificate/localhost.pem ]; then
    cd /certificate
    openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -days 3650 -subj /CN=localhost \
        -addext subjectAltName=DNS:localhost,IP:127.0.0.1 -keyout localhost.key -out localhost.crt
    cat localhost.crt localhost.key >new.pem
    rm localhost.crt localhost.key
    chown -R haproxy .
    mv new.pem localhost.pem
fi

cd /secrets
# The admin token is written last, so if it exists, the other files are complete.
[ ! -e admin-token ] || exit 0

openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -days 3650 -subj /CN=Roadstead -keyout /tmp/ca.key -out ca.pem
# These DNS names identify roles rather than hosts, as in the certificates that `roadstead cluster tls` creates.
for role in node gateway admin; do
    printf 'basicConstraints = critical, CA:FALSE\nsubjectAltName = DNS:%s.roadstead.internal\n' $role >/tmp/extensions
    openssl req -new -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj "/CN=$role" -keyout "$role.key" -out /tmp/request
    openssl x509 -req -in /tmp/request -CA ca.pem -CAkey /tmp/ca.key -days 3650 -extfile /tmp/extensions -out "$role.pem"
done

openssl rand -hex 32 >secret-key
echo "rst_$(openssl rand -hex 32)" >new-admin-token
# The Roadstead image runs as this user.
chown -R 65532:65532 .
mv new-admin-token admin-token
