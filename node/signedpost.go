package node

import (
	"bytes"
	"context"
	"crypto/hmac"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"strconv"
	"time"
)

// restTimeout limits the time for the body of a response.
const restTimeout = time.Second

// receiver is a server of the user that gets events.
type receiver struct {
	url string
	// key signs what is sent; empty: nothing is signed.
	key []byte
	// token is sent as a bearer token unless it is empty.
	token  string
	client *http.Client
}

// signingKey reads the key in the file of a setting; nil if there is no file.
func signingKey(setting, file string) ([]byte, error) {
	if file == "" {
		return nil, nil
	}
	raw, err := ReadSecretFile(file, maxTokenFileBytes)
	if err != nil {
		return nil, fmt.Errorf("--%s %w", setting, err)
	}
	return bytes.TrimSpace(raw), nil
}

// bearerToken reads the token in the file of a setting. It returns "" if there is no file.
func bearerToken(setting, file string) (string, error) {
	token, err := signingKey(setting, file)
	if err == nil && file != "" && (len(token) == 0 || bytes.ContainsFunc(token, func(r rune) bool { return r <= ' ' || r > '~' })) {
		err = fmt.Errorf("--%s %s: must contain only the token, without \"Bearer\", spaces or further lines", setting, file)
	}
	return string(token), err
}

// statusError is a response that does not confirm a request.
type statusError struct {
	status int
	// retryAfter is the delay that the response asks for; 0 if it asks for none.
	retryAfter time.Duration
}

func (e *statusError) Error() string { return fmt.Sprintf("it answers %d", e.status) }

// retryAfter returns the delay that the response behind an error asks for, up to limit.
func retryAfter(err error, limit time.Duration) time.Duration {
	if failed := (*statusError)(nil); errors.As(err, &failed) {
		return min(failed.retryAfter, limit)
	}
	return 0
}

// parseRetryAfter reads a Retry-After header, which has seconds or a date. It returns 0 for anything else.
func parseRetryAfter(value string) time.Duration {
	if seconds, err := strconv.ParseUint(value, 10, 32); err == nil || errors.Is(err, strconv.ErrRange) {
		return time.Duration(seconds) * time.Second
	}
	if at, err := http.ParseTime(value); err == nil {
		return max(time.Until(at), 0)
	}
	return 0
}

func newReceiver(url string, key []byte, timeout time.Duration) receiver {
	return receiver{url: url, key: key, client: &http.Client{Timeout: timeout, CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse }}}
}

// post makes one attempt. The signature covers the time and the body, so that nobody can send an
// old event as a new one.
func (r receiver) post(ctx context.Context, contentType string, body []byte) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	req, err := http.NewRequestWithContext(ctx, http.MethodPost, r.url, bytes.NewReader(body))
	if err != nil {
		return err
	}
	at := strconv.FormatInt(time.Now().Unix(), 10)
	req.Header.Set("Content-Type", contentType)
	req.Header.Set("User-Agent", "tollgate-events")
	req.Header.Set("X-Tollgate-Timestamp", at)
	if r.token != "" {
		req.Header.Set("Authorization", "Bearer "+r.token)
	}
	if len(r.key) > 0 {
		mac := hmac.New(sha256.New, r.key)
		mac.Write(append([]byte(at+"."), body...))
		req.Header.Set("X-Tollgate-Signature", "sha256="+hex.EncodeToString(mac.Sum(nil)))
	}
	resp, err := r.client.Do(req)
	if failed := (*url.Error)(nil); errors.As(err, &failed) {
		return failed.Err // without the URL, which may contain a secret
	}
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	// Only a connection whose response was read serves the next request. The status counts, whatever follows.
	defer time.AfterFunc(restTimeout, cancel).Stop()
	_, _ = io.Copy(io.Discard, io.LimitReader(resp.Body, 64<<10))
	switch resp.StatusCode / 100 {
	case 2:
		return nil
	case 3:
		return fmt.Errorf("it answers %d, and the node follows no redirect: set the URL to which this one leads", resp.StatusCode)
	}
	return &statusError{resp.StatusCode, parseRetryAfter(resp.Header.Get("Retry-After"))}
}
