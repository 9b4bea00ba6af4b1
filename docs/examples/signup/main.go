//go:build ignore

// A self-service backend for a product: it signs users up, lets them manage their own API keys, and credits their payments.
// It keeps no state, so you can run several copies. See docs/guides/sign-up.md for its settings and routes.
package main

import (
	"bytes"
	"cmp"
	"crypto/hmac"
	"crypto/sha256"
	"encoding/base64"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log"
	"net/http"
	"net/url"
	"os"
	"regexp"
	"strconv"
	"strings"
	"time"
)

var (
	adminURL      = setting("TOLLGATE_ADMIN_URL", 1)
	adminToken    = os.Getenv("TOLLGATE_TOKEN") // tollgate dev needs none
	product       = setting("PRODUCT", 1)
	firstPlan     = os.Getenv("PLAN")
	sessionSecret = setting("SESSION_SECRET", 32)
	webhookSecret = setting("WEBHOOK_SECRET", 32)
)

func setting(name string, minLength int) string {
	value := os.Getenv(name)
	if value == "" {
		log.Fatalf("%s must be set", name)
	}
	if len(value) < minLength {
		log.Fatalf("%s must have at least %d characters: generate it with `openssl rand -hex 32`", name, minLength)
	}
	return value
}

func main() {
	if sessionSecret == webhookSecret {
		log.Fatal("SESSION_SECRET and WEBHOOK_SECRET must differ, or the payment provider could log in as any user")
	}
	mux := http.NewServeMux()
	mux.Handle("POST /sign-up", forUser(signUp))
	mux.Handle("GET /keys", forUser(listKeys))
	mux.Handle("POST /keys", forUser(addKey))
	mux.Handle("POST /keys/{prefix}/rotate", forUser(rotateKey))
	mux.Handle("DELETE /keys/{prefix}", forUser(deleteKey))
	mux.Handle("POST /payments", handler(creditPayment))
	server := &http.Server{
		Addr:         cmp.Or(os.Getenv("LISTEN"), "127.0.0.1:8080"),
		Handler:      mux,
		ReadTimeout:  10 * time.Second,
		WriteTimeout: 30 * time.Second,
	}
	log.Fatal(server.ListenAndServe())
}

// signUp creates the user's consumer. If it already exists, its plan and suspension stay as they are.
func signUp(r *http.Request, consumer string) (any, error) {
	err := admin(r, http.MethodPut, consumer, map[string]string{"plan": firstPlan}, nil)
	if statusOf(err) == http.StatusPreconditionFailed {
		return map[string]bool{"created": false}, nil
	}
	return map[string]bool{"created": true}, err
}

// key holds the fields that users may see. Key, the secret itself, is only known when it is created.
type key struct {
	Key        string `json:"key,omitempty"`
	Prefix     string `json:"prefix"`
	CreatedAt  string `json:"createdAt"`
	ExpiresAt  string `json:"expiresAt,omitempty"`
	LastUsedAt string `json:"lastUsedAt,omitempty"`
}

func listKeys(r *http.Request, consumer string) (any, error) {
	var list struct {
		Keys []key `json:"keys"`
	}
	err := admin(r, http.MethodGet, consumer, nil, &list)
	return list, err
}

func addKey(r *http.Request, consumer string) (any, error) {
	var added key
	err := admin(r, http.MethodPost, consumer+"/keys", struct{}{}, &added)
	return added, err
}

// rotateKey replaces a key, which keeps working for a day so that the user has time to deploy the new one.
func rotateKey(r *http.Request, consumer string) (any, error) {
	var added key
	err := admin(r, http.MethodPost, consumer+"/keys/rotate", map[string]string{
		"key":     r.PathValue("prefix"),
		"overlap": "1d",
	}, &added)
	return added, err
}

func deleteKey(r *http.Request, consumer string) (any, error) {
	return map[string]bool{"deleted": true}, admin(r, http.MethodDelete, consumer+"/keys/"+r.PathValue("prefix"), nil, nil)
}

// creditPayment handles the payment provider's webhook. The payment's ID becomes the top-up's ID, which is how Tollgate
// recognizes a second delivery. Every failure is an HTTP error, so that the provider retries.
func creditPayment(r *http.Request) (any, error) {
	body, err := io.ReadAll(io.LimitReader(r.Body, 64<<10))
	if err != nil || !isSignedWebhook(r.Header, body) {
		return nil, &failure{http.StatusUnauthorized, "invalid or outdated signature"}
	}

	var event struct {
		Type, Payment, User string
		Units               int64
	}
	if json.Unmarshal(body, &event) != nil {
		return nil, &failure{http.StatusBadRequest, "invalid event"}
	}
	if event.Type != "payment.succeeded" {
		return map[string]bool{"credited": false}, nil
	}
	if event.Payment == "" || event.Units <= 0 || !userID.MatchString(event.User) {
		return nil, &failure{http.StatusBadRequest, "the event needs a payment, a user and a positive number of units"}
	}

	var topUp struct{ Repeated bool }
	err = admin(r, http.MethodPost, consumerPath(event.User)+"/balance?withoutTopUps=true", map[string]any{
		"id":     event.Payment,
		"amount": event.Units,
	}, &topUp)
	return map[string]bool{"credited": !topUp.Repeated}, err
}

// isSignedWebhook verifies the signature of a webhook's timestamp and exact body.
func isSignedWebhook(h http.Header, body []byte) bool {
	timestamp := h.Get("Webhook-Timestamp")
	sent, err := strconv.ParseInt(timestamp, 10, 64)
	if err != nil || time.Since(time.Unix(sent, 0)).Abs() > 5*time.Minute {
		return false
	}
	want := hex.EncodeToString(sign(webhookSecret, timestamp+"."+string(body)))
	return hmac.Equal([]byte(h.Get("Webhook-Signature")), []byte(want))
}

// sessionUser returns the subject of the request's session token, which is a JWT that your login has signed with HS256.
func sessionUser(r *http.Request) (user string, ok bool) {
	token, _ := strings.CutPrefix(r.Header.Get("Authorization"), "Bearer ")
	parts := strings.Split(token, ".")
	if len(parts) != 3 {
		return "", false
	}
	// The token's own "alg" is ignored, so it can't choose a weaker algorithm.
	want := base64.RawURLEncoding.EncodeToString(sign(sessionSecret, parts[0]+"."+parts[1]))
	payload, err := base64.RawURLEncoding.DecodeString(parts[1])
	if err != nil || !hmac.Equal([]byte(parts[2]), []byte(want)) {
		return "", false
	}
	var claims struct {
		Sub, Aud string
		Exp, Nbf float64
	}
	err = json.Unmarshal(payload, &claims)
	now := float64(time.Now().Unix())
	return claims.Sub, err == nil && claims.Aud == product && claims.Nbf <= now && now < claims.Exp && userID.MatchString(claims.Sub)
}

func sign(secret, message string) []byte {
	mac := hmac.New(sha256.New, []byte(secret))
	mac.Write([]byte(message))
	return mac.Sum(nil)
}

// These values become part of an admin URL, so they must not contain anything that changes its path.
var (
	userID    = regexp.MustCompile(`^[A-Za-z0-9._@+-]{1,200}$`)
	keyPrefix = regexp.MustCompile(`^[A-Za-z0-9_-]{0,32}$`)
)

// consumerPath returns the admin path of a user's consumer. The prefix keeps users away from the consumers that you create yourself.
func consumerPath(user string) string {
	return "/v1/apis/" + url.PathEscape(product) + "/consumers/user-" + user
}

// forUser authenticates a request, and passes on the path of that user's consumer. A request has no way to name another.
func forUser(do func(r *http.Request, consumer string) (any, error)) handler {
	return func(r *http.Request) (any, error) {
		user, ok := sessionUser(r)
		if !ok {
			return nil, &failure{http.StatusUnauthorized, "invalid or expired session"}
		}
		if prefix := r.PathValue("prefix"); !keyPrefix.MatchString(prefix) || prefix == "rotate" { // keys/rotate is another admin route
			return nil, &failure{http.StatusNotFound, "no such key"}
		}
		return do(r, consumerPath(user))
	}
}

// failure is an error that can be shown to the client.
type failure struct {
	status  int
	message string
}

func (f *failure) Error() string { return f.message }

// statusOf returns a failure's status, or 0 for any other error.
func statusOf(err error) int {
	var f *failure
	if errors.As(err, &f) {
		return f.status
	}
	return 0
}

// handler responds with a value or an error, as JSON.
type handler func(*http.Request) (any, error)

func (h handler) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	w.Header().Set("Content-Type", "application/json")
	w.Header().Set("Cache-Control", "no-store")
	response, err := h(r)
	if err != nil {
		if statusOf(err) == 0 {
			log.Printf("%s: %v", r.Pattern, err)
			err = &failure{http.StatusBadGateway, "temporarily unavailable"}
		}
		w.WriteHeader(statusOf(err))
		response = map[string]string{"error": err.Error()}
	}
	json.NewEncoder(w).Encode(response)
}

var client = &http.Client{
	Timeout:       15 * time.Second,
	CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse },
}

// admin calls Tollgate's admin API on behalf of r, and decodes the response into result unless that is nil.
func admin(r *http.Request, method, path string, body, result any) error {
	var encoded bytes.Buffer
	if body != nil {
		json.NewEncoder(&encoded).Encode(body)
	}
	request, err := http.NewRequestWithContext(r.Context(), method, strings.TrimRight(adminURL, "/")+path, &encoded)
	if err != nil {
		return err
	}
	request.Header.Set("Content-Type", "application/json")
	if adminToken != "" {
		request.Header.Set("Authorization", "Bearer "+adminToken)
	}
	if method == http.MethodPut { // this service creates consumers, but never changes them
		request.Header.Set("If-None-Match", "*")
	}

	response, err := client.Do(request)
	if err != nil {
		return err
	}
	defer response.Body.Close()

	text, err := io.ReadAll(response.Body)
	switch status := response.StatusCode; {
	case err != nil, status == http.StatusOK && result == nil:
		return err
	case status == http.StatusOK:
		return json.Unmarshal(text, result)
	case status == http.StatusPreconditionFailed:
		return &failure{status, "already signed up"}
	case status == http.StatusNotFound, status == http.StatusConflict:
		log.Printf("%s %s: %s", method, path, text) // Tollgate's messages are meant for you, not for your users
		return &failure{status, http.StatusText(status)}
	default:
		return fmt.Errorf("%s %s: HTTP %d: %s", method, path, status, text)
	}
}
