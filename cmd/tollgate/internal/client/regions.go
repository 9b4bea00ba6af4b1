package client

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"net/http"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/tollgate/tollgate/cmd/cli"
	"github.com/tollgate/tollgate/node"
	"github.com/tollgate/tollgate/node/admin/api"
)

// identifyTimeout is the timeout for asking a node which cluster it belongs to.
const identifyTimeout = 5 * time.Second

// Region is one of the clusters in --admin-url, with a client for just that cluster's URLs.
type Region struct {
	*Client
	// Name is the display name, and ID is the cluster ID. Both are empty if there is only one region.
	Name, ID string
	// Missed is set if this is the only region that responds, and the unresponsive addresses may belong to
	// other regions.
	Missed *MissedError
}

// Title returns the heading for a region's output, or "" if there is only one region.
func (r Region) Title() string {
	if r.Name == "" {
		return ""
	}
	return "Region " + r.Name + ":\n"
}

// PrintJSON prints a response as one line of JSON. If there are several regions, it wraps the response with the
// region's name.
func (r Region) PrintJSON(process *cli.Process, response []byte) error {
	if r.Name == "" {
		return process.Print(cli.Line(response))
	}
	return process.PrintJSON(struct {
		Region    string          `json:"region"`
		ClusterID string          `json:"clusterId"`
		Response  json.RawMessage `json:"answer"`
	}{r.Name, r.ID, response})
}

// RegionNames lists the regions' names, separated by commas.
func RegionNames(list []Region) string {
	names := make([]string, len(list))
	for i, r := range list {
		names[i] = r.Name
	}
	return strings.Join(names, ", ")
}

// Regions groups the URLs by cluster, preserving their order, so that a change can be sent to each region.
func (c *Client) Regions(ctx context.Context) ([]Region, error) {
	if len(c.URLs) == 1 {
		return []Region{{Client: c}}, nil
	}

	var regions []Region
	var unknown, unknownURLs []string // addresses whose cluster is unknown, with and without the reason
	var anyNamed, anyUntrusted bool
	for i, self := range c.identifyNodes(ctx) {
		url := c.URLs[i]
		if _, rejected := errors.AsType[*RejectedError](self.err); rejected {
			return nil, fmt.Errorf("nothing was changed: cannot determine which cluster %s belongs to: %w", url, self.err)
		}

		switch index := slices.IndexFunc(regions, func(r Region) bool { return r.ID == self.ClusterID }); {
		case self.ClusterID == "":
			unknown = append(unknown, fmt.Sprintf("%s: %v", url, cmp.Or(self.lost, errNoCluster)))
			unknownURLs = append(unknownURLs, url)
			anyUntrusted = anyUntrusted || isUntrusted(self.lost)
		case index >= 0:
			regions[index].URLs = append(regions[index].URLs, url)
		default:
			regions = append(regions, Region{
				Client: &Client{URLs: []string{url}, Token: c.Token, HTTP: c.HTTP},
				Name:   cli.Cell(cmp.Or(self.Region, self.ClusterID)),
				ID:     self.ClusterID,
			})
			anyNamed = anyNamed || self.Region != ""
		}
	}

	switch {
	case len(regions) > 1 && unknown != nil:
		return nil, fmt.Errorf("nothing was changed: the addresses span %d regions, "+
			"and the region of the following ones is unknown; retry when they respond, or leave them out\n%s",
			len(regions), strings.Join(unknown, "\n"))
	case anyNamed && anyUntrusted:
		return nil, fmt.Errorf("nothing was changed: an address with an untrusted certificate may belong to a region "+
			"other than %s; pass --%s a file with the output of `tollgate ca` from every region\n%s",
			regions[0].Name, node.AdminCA, strings.Join(unknown, "\n"))
	case len(regions) > 1:
		return regions, nil
	}

	only := Region{Client: c}
	if anyNamed && unknown != nil && !regions[0].hasMembersAt(ctx, unknownURLs) {
		only.Missed = &MissedError{reached: regions[0].Name, silent: unknown, Hint: retryHint}
	}
	return []Region{only}, nil
}

// nodeIdentity is a node's description of itself. The err field is set if the node rejected the request, and
// the lost field is set if it did not respond.
type nodeIdentity struct {
	api.Self
	err, lost error
}

var errNoCluster = errors.New("not a member of any cluster")

// identifyNodes concurrently asks every node which cluster it belongs to.
func (c *Client) identifyNodes(ctx context.Context) []nodeIdentity {
	ctx, cancel := context.WithTimeout(ctx, identifyTimeout)
	defer cancel()

	list := make([]nodeIdentity, len(c.URLs))
	var wg sync.WaitGroup
	for i, url := range c.URLs {
		wg.Go(func() {
			self, err := c.nodeAt(url).Self(ctx)
			if status := api.StatusOf(err); status == http.StatusUnauthorized || status == http.StatusForbidden {
				list[i] = nodeIdentity{err: explainResponse(url, err)}
			} else {
				list[i] = nodeIdentity{Self: self, lost: err}
			}
		})
	}
	wg.Wait()
	return list
}

// isUntrusted reports whether a connection failed certificate verification.
func isUntrusted(err error) bool {
	var network *net.OpError
	var lost *api.LostError
	return errors.As(err, &lost) && !lost.Sent && !errors.As(err, &network) && !errors.Is(err, context.DeadlineExceeded)
}

// hasMembersAt reports whether every URL is the admin address of one of the cluster's own members.
func (c *Client) hasMembersAt(ctx context.Context, urls []string) bool {
	ctx, cancel := context.WithTimeout(ctx, identifyTimeout)
	defer cancel()
	status, err := c.nodeAt(c.URLs[0]).Cluster(ctx)
	if err != nil {
		return false
	}

	for _, url := range urls {
		_, address, _ := strings.Cut(strings.TrimSuffix(url, "/"), "://")
		if !slices.ContainsFunc(status.Members, func(m api.MemberStatus) bool { return m.AdminAddress == address }) {
			return false
		}
	}
	return true
}

// EachRegion applies a change to each region in order, stopping at the first failure. It also fails if a region may
// have been missed.
func EachRegion(regions []Region, do func(Region) error) error {
	for i, r := range regions {
		if err := do(r); err != nil && len(regions) > 1 {
			return &PartialError{err: err, regions: regions, Changed: i, Hint: retryHint}
		} else if err != nil {
			return err
		}
	}

	if missed := regions[0].Missed; missed != nil {
		return missed
	}
	return nil
}

const retryHint = "It is safe to rerun the command once the problem is fixed."

// MissedError reports a command that succeeded in one region while other addresses did not respond.
type MissedError struct {
	reached string
	silent  []string
	// Hint tells the user what to do next. A command may replace it.
	Hint string
}

func (e *MissedError) Error() string {
	return fmt.Sprintf("only region %s was reached; these addresses did not respond and may belong to other regions:\n%s\n%s",
		e.reached, strings.Join(e.silent, "\n"), e.Hint)
}

// PartialError reports a change that did not reach every region.
type PartialError struct {
	err     error
	regions []Region
	// Changed is the number of regions that were changed, and therefore the index of the one that failed.
	Changed int
	// Hint tells the user what to do next. A command may replace it.
	Hint string
}

func (e *PartialError) Unwrap() error { return e.err }

// Error lists which regions were changed and which were not tried.
func (e *PartialError) Error() string {
	text := fmt.Sprintf("region %s: %s", e.regions[e.Changed].Name, e.err)
	if e.Changed > 0 {
		text += "\nchanged: " + RegionNames(e.regions[:e.Changed])
	}
	if rest := e.regions[e.Changed+1:]; len(rest) > 0 {
		text += "\nnot attempted: " + RegionNames(rest)
	}
	return text + "\n" + e.Hint
}
