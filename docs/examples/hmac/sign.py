# Sends a signed GET request and prints the HTTP status.
# Usage: SECRET_KEY=... python3 sign.py URL

import base64, hashlib, hmac, os, random, sys, urllib.error, urllib.request
from datetime import datetime, timezone


def sign(request, secret_key):
    timestamp = f"{datetime.now(timezone.utc):%Y-%m-%dT%H:%M:%S}.{random.randrange(10**9):09d}Z"
    text = "\n".join([request.get_method(), request.selector, timestamp])
    signature = hmac.new(secret_key.encode(), text.encode(), hashlib.sha1).digest()
    request.add_header("X-TC-Timestamp", timestamp)
    request.add_header("Authorization", base64.b64encode(signature).decode())


request = urllib.request.Request(sys.argv[1])
sign(request, os.environ["SECRET_KEY"])
try:
    print(urllib.request.urlopen(request).status)
except urllib.error.HTTPError as error:
    print(error.code)
