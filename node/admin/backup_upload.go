package admin

import (
	"cmp"
	"errors"
	"io"
	"net/http"
	"time"

	"github.com/tollgate/tollgate/store"
	"github.com/tollgate/tollgate/store/usage"
)

// readBackup reads and verifies the backup in the request body, and returns its size. The spool is optional.
func (r *request) readBackup(spool *usage.Spool) (*store.Restorable, int64, error) {
	body := &backupUpload{r: r}
	backup, err := store.ReceiveBackup(body, store.BackupOptions{Spool: spool, Reserve: r.reserve})
	switch {
	case body.err != nil:
		err = rejection(http.StatusBadRequest, "the backup upload is incomplete: %v", body.err)
	case errors.Is(err, usage.ErrNoSpace):
		err = rejection(http.StatusRequestEntityTooLarge, "%v", err)
	case err != nil && !lacksMemory(err):
		err = rejection(http.StatusUnprocessableEntity, "%v", err)
	}
	return backup, body.received, err
}

// backupUpload reads a request body of any size, as long as it keeps arriving.
type backupUpload struct {
	r        *request
	received int64
	// err is the first error other than io.EOF.
	err error
}

// Read implements io.Reader.
func (u *backupUpload) Read(p []byte) (int, error) {
	control := http.NewResponseController(u.r.w)
	_ = control.SetReadDeadline(time.Now().Add(min(restoreStepTimeout, time.Until(u.r.deadline))))
	n, err := u.r.Body.Read(p)
	u.received += int64(n)
	u.r.unread = err == nil

	if err != nil && err != io.EOF {
		u.err = cmp.Or(u.err, err)
	} else {
		_ = control.SetReadDeadline(time.Time{}) // the server would take its expiry for a disconnect
	}
	return n, err
}
