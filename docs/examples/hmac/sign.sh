#!/usr/bin/env bash
# Sends a signed GET request and prints the HTTP status.
# Usage: SECRET_KEY=... bash sign.sh URL
#
# Other users of this machine can see the key in the arguments of openssl. To avoid that, use
# `tollgate sign --secret-key-file FILE --curl GET URL`.
set -euo pipefail

url=$1
after_scheme=${url#*://}
target=/${after_scheme#*/}
timestamp=$(date -u +%Y-%m-%dT%H:%M:%S).$((RANDOM % 10000))${RANDOM}Z
signature=$(printf 'GET\n%s\n%s' "$target" "$timestamp" |
  openssl dgst -sha1 -hmac "$SECRET_KEY" -binary | base64)

curl --silent --show-error --globoff --path-as-is --output /dev/null --write-out '%{http_code}\n' \
  --header "X-TC-Timestamp: $timestamp" --header "Authorization: $signature" "$url"
