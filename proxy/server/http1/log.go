package http1

import (
	"context"
	"fmt"
	"log/slog"
)

// Keys of log lines.
const (
	keyAddress  = "address"
	keyError    = "error"
	keyMaxConns = "maxConns"
	keyMaxEach  = "maxConnsPerClient"
	keyReason   = "reason"
)

// debugLogger is the logger for fasthttp. Its level is debug, because each message concerns only
// one client.
type debugLogger struct{ log *slog.Logger }

// Printf implements fasthttp.Logger.
func (l debugLogger) Printf(format string, args ...any) {
	if l.log.Enabled(context.Background(), slog.LevelDebug) {
		l.log.Debug(fmt.Sprintf(format, args...))
	}
}
