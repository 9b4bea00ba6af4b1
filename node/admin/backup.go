package admin

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"mime"
	"net/http"
	"slices"
	"time"

	"github.com/tollgate/tollgate/node/admin/api"
	"github.com/tollgate/tollgate/node/admin/review"
	"github.com/tollgate/tollgate/proxy/apierror"
	"github.com/tollgate/tollgate/store"
	"github.com/tollgate/tollgate/store/config"
	"github.com/tollgate/tollgate/store/usage"
)

// Backups is the part of Control that backs up and restores the cluster.
type Backups interface {
	// Backup writes the cluster's state, including every acknowledged write. It calls begin before writing the
	// first byte.
	Backup(ctx context.Context, w io.Writer, begin func()) error
	// NewUsageSpool returns temporary disk space for a backup's usage records.
	NewUsageSpool() *usage.Spool
	// KeyChanges returns the API keys that a restore would affect, and how many it would reinstate and revoke.
	KeyChanges(ctx context.Context, b *store.Restorable) (list []store.KeyChange, restored, ended int, err error)
	// SuspensionChanges returns the suspensions that a restore would lift or impose. It reads the local replica, which
	// KeyChanges brings up to date.
	SuspensionChanges(b *store.Restorable) store.SuspensionChanges
	// Restore replaces all APIs, quotas and consumers with those in the backup, and waits until the reachable
	// members serve them. The pending result lists the members that don't serve them yet.
	Restore(ctx context.Context, b *store.Restorable) (index uint64, pending []string, err error)
}

// backupWriteTimeout is the timeout for each write of a backup stream.
const backupWriteTimeout = 30 * time.Second

const (
	// restoreTimeout limits a whole restore. It is long, because an upload need not announce its size.
	restoreTimeout = 24 * time.Hour
	// restoreStepTimeout limits a pause in the upload, and the steps before and after it. A large backup gets extra time
	// for the latter.
	restoreStepTimeout = time.Minute
)

// mountBackup registers the backup route. The response is streamed and has no overall deadline.
func (s *server) mountBackup() {
	s.mux.Handle(api.BackupPath, s.getOnly(func(w http.ResponseWriter, r *http.Request) {
		if err := s.permit(r, RoleAdmin, unscopedOnly, false); err != nil {
			s.reject(w, r, err)
			return
		}
		if _, err := (params{}).read(r.URL.RawQuery); err != nil {
			s.reject(w, r, err)
			return
		}

		control := http.NewResponseController(w)
		begin := func() {
			w.Header().Set("Content-Type", "application/octet-stream")
			w.Header().Set("Content-Disposition", `attachment; filename="tollgate.backup"`)
		}
		if r.Method == http.MethodHead { // don't take a backup just for HEAD
			begin()
			return
		}

		out := &backupWriter{server: s, r: r, w: w, control: control}
		err := s.Control.Backup(r.Context(), out, begin)
		switch {
		case err != nil && !out.begun:
			w.Header().Del("Content-Disposition")
			s.reject(w, r, err)
		case err != nil:
			// The stream ends before its checksum, so it cannot be mistaken for a complete backup.
			s.Logger.Error("a backup was interrupted", "error", err)
			panic(http.ErrAbortHandler)
		}
	}))
}

// backupWriter verifies the request's token and sets a new deadline before each write.
type backupWriter struct {
	server  *server
	r       *http.Request
	w       io.Writer
	control *http.ResponseController
	begun   bool
}

func (w *backupWriter) Write(b []byte) (int, error) {
	if _, err := w.server.reauthorize(w.r, RoleAdmin, unscopedOnly); err != nil {
		return 0, err
	}
	_ = w.control.SetWriteDeadline(time.Now().Add(backupWriteTimeout))
	w.begun = true
	return w.w.Write(b)
}

// restore restores the backup in the request body. Overwriting existing APIs requires confirmation.
func (s *server) restore(r *request) (any, error) {
	if err := checkBackupType(r.Header); err != nil {
		return nil, err
	}
	ctx, cancel := context.WithTimeout(r.Context(), restoreStepTimeout)
	defer cancel()
	existing, err := s.Control.APIs(ctx)
	if err != nil {
		return nil, err
	}

	var spool *usage.Spool
	if len(existing) == 0 || r.query.is("confirm") { // a preview doesn't need the usage records
		spool = s.Control.NewUsageSpool()
		defer spool.Close()
	}
	backup, size, err := r.readBackup(spool)
	if err != nil {
		return nil, err
	}

	ctx, cancel = context.WithTimeout(r.Context(), restoreStepTimeout+time.Duration(size/minBytesPerSecond)*time.Second)
	defer cancel()
	r.Request = r.WithContext(ctx)
	response, err := s.restoreVerified(r, backup, len(existing))
	if err != nil && errors.Is(ctx.Err(), context.DeadlineExceeded) {
		err = blameTimeout(err)
	}
	return response, err
}

// restoreVerified restores a backup, or previews that, in a cluster that has the given number of APIs.
func (s *server) restoreVerified(r *request, backup *store.Restorable, apis int) (_ any, err error) {
	if err := s.prepareSecrets(r, backup); err != nil {
		return nil, err
	}

	var keys []store.KeyChange
	var restored, ended int
	var suspensions store.SuspensionChanges
	var effects review.Findings
	hadBalances := s.Control.HasBalances()
	if apis > 0 {
		if keys, restored, ended, err = s.Control.KeyChanges(r.Context(), backup); err != nil {
			return nil, err
		}
		suspensions = s.Control.SuspensionChanges(backup)
		if effects, err = s.restoreWarnings(r, backup); err != nil {
			return nil, err
		}

		if !r.query.is("confirm") {
			preview := unconfirmedRestore(apis, keys, restored, ended, suspensions, hadBalances)
			for _, effect := range effects {
				preview.Details = append(preview.Details, problemf(effect.Subject, "warning: %s", effect.Message))
			}
			return nil, preview
		}
	}

	index, pending, err := s.Control.Restore(r.Context(), backup)
	if err != nil {
		return nil, fmt.Errorf("restore: %w", err)
	}
	if pending == nil {
		pending = []string{}
	}

	var warnings []string
	if hadBalances || s.Control.HasBalances() {
		warnings = []string{rewindsBalances}
	}
	if suspensions.Lifted > 0 {
		warnings = append(warnings, fmt.Sprintf(
			"the restore lifted suspensions that the backup doesn't have (consumers: %d); "+
				"to suspend a consumer again, run tollgate consumers put with --suspended",
			suspensions.Lifted))
	}
	for _, effect := range effects {
		warnings = append(warnings, effect.Message)
	}

	changed := make([]api.RestoredKey, len(keys))
	for i, k := range keys {
		changed[i] = api.RestoredKey(k)
	}
	var consumers []api.RestoredSuspension
	for _, c := range suspensions.List {
		consumers = append(consumers, api.RestoredSuspension(c))
	}

	info := backup.Info
	return api.Restored{
		SuspensionsLifted:  suspensions.Lifted,
		SuspensionsImposed: suspensions.Imposed,
		Suspensions:        consumers,
		KeysRestored:       restored,
		KeysEnded:          ended,
		Keys:               changed,
		Warnings:           warnings,
		Index:              index,
		Domains:            info.APIs,
		Pending:            pending,
		CreatedAt:          info.CreatedAt.Format(timeForm),
		ClusterID:          info.ClusterID,
		BackupIndex:        info.Index,
		Digest:             info.Digest,
	}, nil
}

// checkBackupType checks the Content-Type of a restore.
func checkBackupType(h http.Header) error {
	contentType := h.Get("Content-Type")
	if contentType == "" {
		if h.Get("Authorization") == "" { // a web page could send such a request
			return rejection(http.StatusUnsupportedMediaType,
				"Content-Type is missing: send the backup as application/octet-stream")
		}
		return nil
	}

	if media, _, err := mime.ParseMediaType(contentType); err != nil || media != "application/octet-stream" {
		return rejection(http.StatusUnsupportedMediaType,
			"unsupported Content-Type %s: send the backup as application/octet-stream",
			printable(contentType))
	}
	return nil
}

// unconfirmedRestore rejects an unconfirmed restore over existing APIs, listing the API keys and suspensions that
// it would affect.
func unconfirmedRestore(
	apis int, keys []store.KeyChange, restored, ended int, suspensions store.SuspensionChanges, hasBalances bool,
) *apierror.Error {
	existing := fmt.Sprintf("%d APIs, which a restore would replace along with their quotas and consumers", apis)
	if apis == 1 {
		existing = "an API, which a restore would replace along with its quotas and consumers"
	}

	e := rejection(http.StatusConflict, "the cluster has %s: pass --confirm (confirm=true) to proceed", existing)
	if restored+ended > 0 {
		e.Message += fmt.Sprintf(". API keys that become valid again: %d; API keys that are revoked: %d", restored, ended)
	}
	if slices.ContainsFunc(keys, func(k store.KeyChange) bool { return k.Expires != "" }) {
		e.Message += " (including keys whose expiry changes)"
	}
	if suspensions.List != nil {
		e.Message += fmt.Sprintf(". Suspensions that are lifted: %d; consumers that are suspended again: %d",
			suspensions.Lifted, suspensions.Imposed)
	}
	if hasBalances {
		e.Message += ". Warning: " + rewindsBalances
	}

	for _, k := range keys {
		effect := "is revoked"
		if k.Valid {
			effect = "becomes valid again"
		}
		effect = cmp.Or(api.RestoredKey(k).ExpiryChange(), effect)
		e.Details = append(e.Details, problemf(k.Domain+"/"+k.Consumer, "the key %s… %s",
			k.Prefix, effect))
	}
	for _, c := range suspensions.List {
		effect := "the suspension is lifted"
		if c.Suspended {
			effect = "the consumer is suspended again"
		}
		e.Details = append(e.Details, config.Problem{Path: c.Domain + "/" + c.Consumer, Message: effect})
	}
	return e
}
