package node

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/tollgate/tollgate/cluster"
	"github.com/tollgate/tollgate/cluster/pki"
	"github.com/tollgate/tollgate/cluster/regions/link"
	"github.com/tollgate/tollgate/store"
	"github.com/tollgate/tollgate/store/config"
	"github.com/tollgate/tollgate/store/quota"
)

// Flags for links to other regions.
const (
	flagRegion      = "region"
	flagLink        = "link"
	flagLinkListen  = "link-listen"
	flagLinkKeyFile = "link-key-file"
)

// LinkConfig connects the cluster to other regions. Region and Others must be the same on all nodes in a
// region.
type LinkConfig struct {
	// Region names this cluster's region. If it is empty, the cluster shares no quotas.
	Region string
	// Listen is an optional host:port that accepts connections from other regions.
	Listen string
	// KeyFile contains the key shared by all regions, at least pki.MinKeyLength characters long. Like
	// ClusterKey, it has two lines during a rotation.
	KeyFile string
	// Others lists the other regions as NAME=URL. A URL without a name belongs to the preceding region.
	Others []string
}

// peers maps each other region's name to its URLs.
func (c *LinkConfig) peers() (map[string][]string, error) {
	peers := map[string][]string{}
	last := ""
	for item := range strings.SplitSeq(strings.Join(c.Others, ","), ",") {
		item = strings.TrimSpace(item)
		if item == "" {
			continue
		}

		name, url, named := strings.Cut(item, "=")
		switch {
		case !named && last == "":
			return nil, fmt.Errorf("%q: must start with the region's name, as in us=https://gw1.us.example:9443", item)
		case !named:
			name, url = last, item
		case peers[name] != nil:
			return nil, fmt.Errorf("region %s appears twice: list all its URLs in one --%s %s=URL,URL", name, flagLink, name)
		}

		if fault := config.RegionFault(name); fault != "" {
			return nil, fmt.Errorf("%q: %s", item, fault)
		}
		if err := link.CheckURL(url); err != nil {
			return nil, fmt.Errorf("region %s: %q %w", name, url, err)
		}

		last = name
		peers[name] = append(peers[name], url)
	}
	return peers, nil
}

func (c *LinkConfig) problems() (errs []error) {
	bad := func(format string, args ...any) { errs = append(errs, fmt.Errorf(format, args...)) }

	peers, err := c.peers()
	if err != nil {
		bad("--%s: %w", flagLink, err)
	}

	fault := config.RegionFault(c.Region)
	switch {
	case c.Region != "" && fault != "":
		bad("--%s %q: %s", flagRegion, c.Region, fault)
	case c.Region == "" && (len(c.Others) > 0 || c.Listen != "" || c.KeyFile != ""):
		bad("--%s: this region also needs a name, such as eu, which must be the same on all its nodes", flagRegion)
	case c.Region != "" && len(c.Others) == 0:
		bad("--%s %s: also set --%s NAME=URL for each other region", flagRegion, c.Region, flagLink)
	case c.Region != "" && peers[c.Region] != nil:
		bad("--%s %s: is this node's own region; list only the other regions", flagLink, c.Region)
	case len(peers) >= quota.MaxRegions:
		bad("--%s: lists %d regions, but the limit is %d", flagLink, len(peers), quota.MaxRegions-1)
	}

	if c.Listen != "" {
		if err := cluster.CheckListen(c.Listen); err != nil {
			bad("--%s %q: %w", flagLinkListen, c.Listen, err)
		}
	}
	if c.KeyFile == "" && (len(c.Others) > 0 || c.Listen != "") {
		bad("--%s: a key file shared by all regions is required; generate a key with `tollgate keygen`", flagLinkKeyFile)
	}
	return errs
}

// readLinkKey loads the key shared by all regions.
func (n *Node) readLinkKey() error {
	file := n.cfg.Links.KeyFile
	if file == "" {
		return nil
	}

	raw, err := ReadSecretFile(file, maxTokenFileBytes)
	if err != nil {
		return fmt.Errorf("--%s %w", flagLinkKeyFile, err)
	}

	keys := strings.Fields(string(raw))
	n.secrets.link = strings.Join(keys, "\n")
	switch err := pki.CheckKeys(n.secrets.link); {
	case len(keys) == 0:
		return fmt.Errorf("--%s %s: is empty; generate a key with `tollgate keygen`", flagLinkKeyFile, file)
	case err != nil:
		return fmt.Errorf("--%s %s: %w", flagLinkKeyFile, file, err)
	}

	for _, key := range pki.SplitKeys(n.cfg.nodeSecret()) {
		if slices.Contains(keys, key) {
			return fmt.Errorf("--%s %s: is the cluster key, which must not be shared with other regions; generate a separate key with `tollgate keygen`",
				flagLinkKeyFile, file)
		}
	}
	return nil
}

// openLinks connects the node to the other regions.
func (n *Node) openLinks() (stopFunc, error) {
	if n.cfg.Links.Region == "" {
		return nil, nil
	}

	peers, err := n.cfg.Links.peers()
	if err != nil {
		return nil, err
	}

	n.links, err = link.Open(link.Config{
		Region:   n.cfg.Links.Region,
		Cluster:  n.store.ClusterID,
		Key:      n.secrets.link,
		Listener: n.linkListener,
		Peers:    peers,
		Respond:  n.respondToRegion,
		Logger:   n.cfg.Logger,
	})
	if err != nil {
		return nil, err
	}
	n.registry.MustRegister(n.links)

	stop := runInBackground(n.compareRegion)
	return func(ctx context.Context) error {
		err := stop(ctx)
		n.links.Close()
		return err
	}, nil
}

// regionCheckInterval is the interval at which compareRegion polls.
const regionCheckInterval = time.Second

// compareRegion logs one warning if this node's region name differs from the cluster's. The mismatch matters
// because the leader sets the name. If a misconfigured node is elected, the region loses its shares until the
// current windows end.
func (n *Node) compareRegion(ctx context.Context) {
	tick := time.NewTicker(regionCheckInterval)
	defer tick.Stop()

	configured := n.cfg.Links.Region
	for {
		select {
		case <-tick.C:
		case <-ctx.Done():
			return
		}

		if name := n.store.Region(nil); name != "" && name != configured {
			n.cfg.Logger.Warn("this node's --region differs from its cluster's; use the same value on all nodes, "+
				"or the region will lose its units when the leader changes",
				"node", configured, "cluster", name)
			return
		}
	}
}

// respondToRegion forwards another region's message to the leader and returns the response.
func (n *Node) respondToRegion(ctx context.Context, from string, message []byte) ([]byte, error) {
	if !n.isPrepared() {
		return nil, fmt.Errorf("%w: %w", cluster.ErrStarting, link.ErrAskAnother)
	}

	response, err := n.cluster.RespondToRegion(ctx, from, message)
	for _, localErr := range []error{store.ErrNoLeader, store.ErrUnknownOutcome, store.ErrClosed, cluster.ErrNotMember} {
		if errors.Is(err, localErr) {
			return nil, fmt.Errorf("%w: %w", err, link.ErrAskAnother)
		}
	}
	return response, err
}

// Contacts returns this node's latest contact with each other region, sorted by name.
func (n *Node) Contacts() []link.Contact {
	if n.links == nil {
		return nil
	}
	return n.links.Contacts()
}
