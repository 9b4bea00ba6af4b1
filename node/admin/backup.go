package admin

import (
	"context"
	"errors"
	"fmt"
	"io"
	"mime"
	"net/http"
	"time"

	"github.com/tollgate/tollgate/node/admin/api"
	"github.com/tollgate/tollgate/store"
	"github.com/tollgate/tollgate/store/catalog"
)

// Backups is what the admin API needs of its node to back up and restore.
type Backups interface {
	// Backup writes what the cluster has now, every write that was answered before
	// included. begin is called before the first byte is written.
	Backup(ctx context.Context, w io.Writer, begin func()) error
	// KeyChanges returns the API keys that a restore would change, and how many become valid
	// again or end.
	KeyChanges(ctx context.Context, b *store.Restorable) (list []store.KeyChange, restored, ended int, err error)
	// Restore puts a backup in the place of domains, quotas and consumers, and returns
	// once the members that answer serve it. pending are those that do not yet.
	Restore(ctx context.Context, b *store.Restorable) (index uint64, pending []string, err error)
}

// backupWrite bounds the writing of one part of a backup.
const backupWrite = 30 * time.Second

// restoreTimeout is for what a restore takes beside its body.
const restoreTimeout = time.Minute

// mountBackup serves a backup as a stream. It has no deadline as a whole: it takes as
// long as the client takes.
func (s *server) mountBackup() {
	s.mux.Handle(api.BackupPath, s.getOnly(func(w http.ResponseWriter, r *http.Request) {
		if err := s.permit(r, RoleAdmin, false); err != nil {
			s.reject(w, r, err)
			return
		}
		if _, err := (params{}).read(r.URL.RawQuery); err != nil {
			s.reject(w, r, err)
			return
		}
		control := http.NewResponseController(w)
		begun := false
		begin := func() {
			begun = true
			w.Header().Set("Content-Type", "application/octet-stream")
			w.Header().Set("Content-Disposition", `attachment; filename="tollgate.backup"`)
			w.WriteHeader(http.StatusOK)
		}
		if r.Method == http.MethodHead { // nothing is read of the cluster for it
			begin()
			return
		}
		err := s.Control.Backup(r.Context(), &paced{w, control}, begin)
		switch {
		case err != nil && !begun:
			s.reject(w, r, err)
		case err != nil:
			// What was written ends before its sum: nobody takes it for whole.
			s.Logger.Error("a backup broke off", "error", err)
			panic(http.ErrAbortHandler)
		}
	}))
}

// paced is a response whose every part has a deadline of its own.
type paced struct {
	w       io.Writer
	control *http.ResponseController
}

func (p *paced) Write(b []byte) (int, error) {
	_ = p.control.SetWriteDeadline(time.Now().Add(backupWrite))
	return p.w.Write(b)
}

// restore takes a backup. Over domains that are there it has to be confirmed.
func (s *server) restore(r *request) (any, error) {
	if given := r.Header.Get("Content-Type"); given != "" {
		if media, _, err := mime.ParseMediaType(given); err != nil || media != "application/octet-stream" {
			return nil, rejection(http.StatusUnsupportedMediaType, "Content-Type %s is not understood: send the backup as application/octet-stream", printable(given))
		}
	} else if r.Header.Get("Authorization") == "" { // a web page could send it
		return nil, rejection(http.StatusUnsupportedMediaType, "Content-Type is missing: send the backup as application/octet-stream")
	}
	domains, err := s.Control.Domains(r.Context())
	if err != nil {
		return nil, err
	}
	control := http.NewResponseController(r.w)
	if control.SetReadDeadline(r.deadline) == nil {
		defer func() { _ = control.SetReadDeadline(time.Time{}) }()
	}
	raw, err := io.ReadAll(http.MaxBytesReader(r.w, r.Body, store.MaxBackupBytes))
	var tooLarge *http.MaxBytesError
	switch {
	case errors.As(err, &tooLarge):
		return nil, rejection(http.StatusRequestEntityTooLarge, "the backup is larger than %d bytes", store.MaxBackupBytes)
	case err != nil:
		return nil, rejection(http.StatusBadRequest, "the backup did not arrive whole: %v", err)
	}
	backup, err := store.ReadBackup(raw)
	if err != nil {
		return nil, rejection(http.StatusUnprocessableEntity, "%v", err)
	}
	var keys []store.KeyChange
	var restored, ended int
	if len(domains) > 0 {
		if keys, restored, ended, err = s.Control.KeyChanges(r.Context(), backup); err != nil {
			return nil, err
		}
		if !r.query.is("confirm") {
			return nil, unconfirmed(len(domains), keys, restored, ended)
		}
	}
	index, pending, err := s.Control.Restore(r.Context(), backup)
	if err != nil {
		return nil, fmt.Errorf("the restore: %w", err)
	}
	if pending == nil {
		pending = []string{}
	}
	info := backup.Info
	changed := make([]api.RestoredKey, len(keys))
	for i, k := range keys {
		changed[i] = api.RestoredKey(k)
	}
	return api.Restored{
		KeysRestored: restored, KeysEnded: ended, Keys: changed,
		Index: index, Domains: info.Domains, Pending: pending, CreatedAt: info.CreatedAt.Format(timeForm),
		ClusterID: info.ClusterID, BackupIndex: info.Index, Digest: info.Digest,
	}, nil
}

// unconfirmed refuses a restore over domains, and lists the API keys that it would change.
func unconfirmed(domains int, keys []store.KeyChange, restored, ended int) error {
	what := fmt.Sprintf("%d domains, which a restore replaces with all their quotas and consumers", domains)
	if domains == 1 {
		what = "a domain, which a restore replaces with all its quotas and consumers"
	}
	e := rejection(http.StatusConflict, "the cluster has %s: confirm=true (--confirm) does so", what)
	if restored+ended > 0 {
		e.Message += fmt.Sprintf(". API keys that become valid again: %d, that end: %d", restored, ended)
	}
	for _, k := range keys {
		effect := "ends"
		if k.Valid {
			effect = "becomes valid again"
		}
		e.Details = append(e.Details, catalog.Problem{Path: k.Domain + "/" + k.Consumer, Message: fmt.Sprintf("the key %s… %s", k.Prefix, effect)})
	}
	return e
}
