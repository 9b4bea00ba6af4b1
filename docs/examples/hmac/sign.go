//go:build ignore

// Sends a signed GET request and prints the HTTP status.
// Usage: SECRET_KEY=... go run sign.go URL
package main

import (
	"crypto/hmac"
	"crypto/sha1"
	"encoding/base64"
	"fmt"
	"log"
	"math/rand/v2"
	"net/http"
	"os"
	"time"
)

func sign(request *http.Request, secretKey string) {
	timestamp := fmt.Sprintf("%s.%09dZ", time.Now().UTC().Format("2006-01-02T15:04:05"), rand.IntN(1e9))
	mac := hmac.New(sha1.New, []byte(secretKey))
	mac.Write([]byte(request.Method + "\n" + request.URL.RequestURI() + "\n" + timestamp))
	request.Header.Set("X-TC-Timestamp", timestamp)
	request.Header.Set("Authorization", base64.StdEncoding.EncodeToString(mac.Sum(nil)))
}

func main() {
	request, err := http.NewRequest(http.MethodGet, os.Args[1], nil)
	if err != nil {
		log.Fatal(err)
	}
	sign(request, os.Getenv("SECRET_KEY"))
	response, err := http.DefaultClient.Do(request)
	if err != nil {
		log.Fatal(err)
	}
	response.Body.Close()
	fmt.Println(response.StatusCode)
}
