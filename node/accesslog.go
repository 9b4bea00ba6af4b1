package node

import (
	"context"
	"fmt"

	"github.com/tollgate/tollgate/proxy/telemetry/accesslog"
)

// accessLogOff is the value of --access-log that switches the log off.
const accessLogOff = "off"

// openAccessLog opens the access log, unless it is off.
func (n *Node) openAccessLog() (func(context.Context) error, error) {
	if n.cfg.AccessLogTo != nil {
		n.accessLog = accesslog.New(n.cfg.AccessLogTo, n.cfg.Logger)
		return n.accessLog.Close, n.accessLog.Register(n.registry)
	}
	path := n.cfg.AccessLog
	if path == "" || path == accessLogOff {
		return nil, nil
	}
	log, err := accesslog.Open(path, n.cfg.Logger)
	if err != nil {
		return nil, fmt.Errorf("--access-log: %w", err)
	}
	n.accessLog = log
	return log.Close, log.Register(n.registry)
}

// reopenAccessLog opens the file again, after somebody has renamed the old one.
func (n *Node) reopenAccessLog() error {
	if n.accessLog == nil {
		return nil
	}
	if err := n.accessLog.Reopen(); err != nil {
		n.cfg.Logger.Error("cannot reopen the access log; the file that was open stays in use", "error", err)
		return fmt.Errorf("--access-log: %w", err)
	}
	return nil
}
