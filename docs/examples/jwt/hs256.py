# Sends a GET request with an HS256 token and prints the HTTP status.
# Usage: SECRET_KEY=... python3 hs256.py URL

import base64, hashlib, hmac, json, os, sys, time, urllib.error, urllib.request


def base64url(data):
    return base64.urlsafe_b64encode(data).rstrip(b"=")


def token(claims, secret_key):
    head = base64url(json.dumps({"alg": "HS256", "typ": "JWT"}).encode())
    text = head + b"." + base64url(json.dumps(claims).encode())
    return (text + b"." + base64url(hmac.new(secret_key.encode(), text, hashlib.sha256).digest())).decode()


claims = {"iss": "me", "sub": "client-7", "exp": int(time.time()) + 300}
request = urllib.request.Request(sys.argv[1])
request.add_header("Authorization", "Bearer " + token(claims, os.environ["SECRET_KEY"]))
try:
    print(urllib.request.urlopen(request).status)
except urllib.error.HTTPError as error:
    print(error.code)
