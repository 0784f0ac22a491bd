#!/usr/bin/env bash
# Queries the name server on 127.0.0.1:DNS_PORT for gateway.mesh.test with dig: over UDP and TCP, and with EDNS client subnets.
# DNS_MISSING is a name in the zone that must not exist.
set -u
name=gateway.mesh.test
failed=0

# expect LABEL PATTERN DIG_ARGUMENT...: dig's output must match the regular expression.
expect() {
    local output
    output=$(dig @127.0.0.1 -p "${DNS_PORT:?}" +time=3 +tries=1 "${@:3}" 2>&1)
    if [[ $output =~ $2 ]]; then
        echo "PASS dns $1"
    else
        printf 'FAIL dns %s\n%s\n' "$1" "$output"
        failed=1
    fi
}

for type in A AAAA; do expect "$type" 'status: NOERROR' "$name" "$type"; done
for subnet in 89.160.20.112/28 81.2.69.160/27 198.51.100.0/24; do
    expect "subnet $subnet" 'CLIENT-SUBNET: .*IN[[:space:]]+A[[:space:]]+[0-9]' "$name" A "+subnet=$subnet"
done
expect tcp 'status: NOERROR' "$name" A +tcp
expect "NXDOMAIN with its SOA" 'status: NXDOMAIN.*SOA' "${DNS_MISSING:?}" A
exit "$failed"
