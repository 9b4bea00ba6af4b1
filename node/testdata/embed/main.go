// Command embed is an outside program that uses Tollgate's public Go packages: it embeds a node, deploys an API
// through the admin client, and sends a signed request. It was written against release 1.0.0, and must keep
// working without changes.
package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log"
	"log/slog"
	"net/http"
	"os"
	"time"

	"github.com/tollgate/tollgate/cluster"
	"github.com/tollgate/tollgate/node"
	"github.com/tollgate/tollgate/node/admin/api"
	"github.com/tollgate/tollgate/proxy/hmacsign"
	"github.com/tollgate/tollgate/store"
	"github.com/tollgate/tollgate/store/catalog"
)

const secret = "0123456789abcdef0123456789abcdef"

const document = `{"swagger":"2.0","info":{"title":"Demo","version":"1"},"basePath":"/demo","schemes":["http"],
"paths":{"/hello":{"get":{"x-toastcloud-apigw":{"plugins":{"MOCK":{"statusCode":200,"headers":{},"body":"hello"}}}}}},
"x-toastcloud-apigw":{"plugins":{
	"HTTP_PROXY":{"url":"http://127.0.0.1:1"},
	"HMAC":{"secretKey":"` + secret + `","clockSkew":60},
	"USAGE_QUOTA":{"usageQuotaBeans":[{"maxUsageQuota":5,"resetTimeSeconds":3600}]}}}}`

// The public packages expose these types from other packages, so they must stay at these import paths.
var (
	_ []catalog.Problem      = api.Saved{}.Warnings
	_ store.Member           = api.Self{}.Member
	_ []cluster.MemberStatus = api.ClusterStatus{}.Members
	_ store.Rules            = api.MemberStatus{}.Rules
	_ cluster.Network        = node.Config{}.Network
)

func main() {
	if err := run(os.Args[1]); err != nil {
		log.Fatal(err)
	}
}

func run(dataDir string) (err error) {
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()

	var cfg node.Config
	for _, s := range node.Settings {
		if s.Default != nil {
			s.Put(&cfg, s.Default)
		}
	}
	cfg.ID, cfg.DataDir, cfg.Bootstrap, cfg.FoundingWait = "n1", dataDir, true, time.Millisecond
	cfg.Listen, cfg.Admin, cfg.Cluster = "127.0.0.1:0", "127.0.0.1:0", "127.0.0.1:0"
	cfg.LameDuck, cfg.Logger = 0, slog.New(slog.DiscardHandler)
	n, err := node.Open(ctx, cfg)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, n.Close(ctx)) }()
	for !n.Ready() && ctx.Err() == nil {
		time.Sleep(10 * time.Millisecond)
	}

	client := &api.Client{URL: n.AdminURL(), HTTP: http.DefaultClient}
	var invalid *api.Error
	if _, err := client.Deploy(ctx, []byte(`{}`)); !errors.As(err, &invalid) {
		return fmt.Errorf("deploying an invalid document: %v", err)
	}
	fmt.Println("invalid document:", invalid.Status, len(invalid.Problems) > 0)
	saved, err := client.Deploy(ctx, []byte(document))
	if err != nil {
		return err
	}

	req, err := http.NewRequestWithContext(ctx, http.MethodGet, "http://"+n.ProxyAddr()+"/demo/hello", nil)
	if err != nil {
		return err
	}
	timestamp := time.Now().UTC().Format(time.RFC3339)
	req.Header.Set(hmacsign.TimestampField, timestamp)
	req.Header.Set("Authorization", hmacsign.Sign(secret, req.Method, req.URL.Path, timestamp))
	resp, err := http.DefaultClient.Do(req)
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	body, err := io.ReadAll(resp.Body)
	if err != nil {
		return err
	}
	fmt.Println("signed request:", resp.StatusCode, string(body))

	limits, err := client.Quota(ctx, saved.Key)
	for _, l := range limits {
		fmt.Println("quota:", l.Used, "of", l.MaxUsageQuota)
	}
	return err
}
