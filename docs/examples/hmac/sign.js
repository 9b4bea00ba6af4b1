// Sends a signed GET request and prints the HTTP status.
// Usage: SECRET_KEY=... node sign.js URL

const { createHmac, randomInt } = require('node:crypto');

function sign(method, url, secretKey) {
  const timestamp = new Date().toISOString().replace('Z', String(randomInt(1e6)).padStart(6, '0') + 'Z');
  const text = [method, url.pathname + url.search, timestamp].join('\n');
  return {
    'X-TC-Timestamp': timestamp,
    Authorization: createHmac('sha1', secretKey).update(text).digest('base64'),
  };
}

const url = new URL(process.argv[2]);
fetch(url, { headers: sign('GET', url, process.env.SECRET_KEY) })
  .then((response) => console.log(response.status));
