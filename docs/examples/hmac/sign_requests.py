# Sends a signed GET request and prints the HTTP status.
# Usage: SECRET_KEY=... python3 sign_requests.py URL

import base64, hashlib, hmac, os, random, sys
from datetime import datetime, timezone

import requests


class Signature(requests.auth.AuthBase):
    def __init__(self, secret_key):
        self.secret_key = secret_key

    def __call__(self, request):
        timestamp = f"{datetime.now(timezone.utc):%Y-%m-%dT%H:%M:%S}.{random.randrange(10**9):09d}Z"
        text = "\n".join([request.method, request.path_url, timestamp])
        signature = hmac.new(self.secret_key.encode(), text.encode(), hashlib.sha1).digest()
        request.headers["X-TC-Timestamp"] = timestamp
        request.headers["Authorization"] = base64.b64encode(signature).decode()
        return request


print(requests.get(sys.argv[1], auth=Signature(os.environ["SECRET_KEY"])).status_code)
