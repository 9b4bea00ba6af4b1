package admin

import (
	"net/http"
	"os"
	"testing"

	"github.com/tollgate/tollgate/store"
	"github.com/tollgate/tollgate/store/usage"
)

// backupFile is a backup of a cluster with one API.
var backupFile = func() string {
	raw, err := os.ReadFile("../../store/testdata/backup1")
	if err != nil {
		panic(err)
	}
	return string(raw)
}()

// NewUsageSpool returns a spool that is never written to, because backupFile has no usage records.
func (f *fakeControl) NewUsageSpool() *usage.Spool { return new(usage.Spool) }

// TestRestore checks that an invalid or truncated backup changes nothing, and that overwriting APIs requires
// confirmation.
func TestRestore(t *testing.T) {
	whole, err := store.ReadBackup([]byte(backupFile))
	if err != nil {
		t.Fatal(err)
	}
	octets := http.Header{"Content-Type": {"application/octet-stream"}}
	damaged := backupFile[:len(backupFile)-1]
	run(t, []call{
		{name: "confirmed", do: "POST /v1/restore?confirm=true", header: octets, body: backupFile, status: 200, asked: "domains; keys of c1; restore c1",
			want: `{"index":77,"domains":1,"pending":[],"createdAt":"2023-11-14T22:13:20.000Z","clusterId":"c1","backupIndex":6,"digest":"` + whole.Info.Digest +
				`","keysRestored":1,"keysEnded":1,"keys":[{"domain":"shop","consumer":"kim","prefix":"tg_abcd","valid":true},{"domain":"shop","consumer":"lee","prefix":"tg_efgh","valid":false}],"warnings":["the restore brings back 1 consumer that \"shop\" no longer has (affected: kim)"]}`},
		{name: "not confirmed", do: "POST /v1/restore", header: octets, body: backupFile, status: 409, asked: "domains; keys of c1",
			want: failed(40900, "the cluster has 2 APIs, which a restore would replace along with their quotas and consumers: pass --confirm (confirm=true) to proceed."+
				" API keys that become valid again: 1; API keys that are revoked: 1", "shop/kim", "the key tg_abcd… becomes valid again", "shop/lee", "the key tg_efgh… is revoked",
				"shop", "warning: the restore brings back 1 consumer that \"shop\" no longer has (affected: kim)")},
		{name: "cut off", do: "POST /v1/restore?confirm=true", header: octets, body: damaged, status: 422, asked: "domains",
			want: failed(42200, "the backup is damaged or truncated, so nothing was restored")},
		{name: "something else", do: "POST /v1/restore?confirm=true", header: octets, body: "{}", status: 422, asked: "domains",
			want: failed(42200, "not a Tollgate backup")},
		{name: "as JSON", do: "POST /v1/restore?confirm=true", header: http.Header{"Content-Type": {"application/json"}}, body: backupFile, status: 415,
			want: failed(41500, "unsupported Content-Type application/json: send the backup as application/octet-stream")},
		{name: "a backup", do: "GET /v1/backup", status: 200, asked: "backup", want: "a backup", heads: map[string]string{"Content-Type": "application/octet-stream"}},
		{name: "the head of a backup", do: "HEAD /v1/backup", status: 200, heads: map[string]string{"Content-Type": "application/octet-stream"}},
		{name: "a backup without a leader", do: "GET /v1/backup", fail: ErrNoLeader, status: 503, asked: "backup",
			want: failed(50300, "the cluster currently has no leader")},
		{name: "a backup with wishes", do: "GET /v1/backup?full=true", status: 422,
			want: failed(42200, "the query was rejected: 1 problem", "?full", "unknown parameter; this route has no parameters")},
	}, nil)
}
