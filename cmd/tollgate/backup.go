package main

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"net/url"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/tollgate/tollgate/cluster"
	"github.com/tollgate/tollgate/cluster/pki"
	"github.com/tollgate/tollgate/cmd/cli"
	"github.com/tollgate/tollgate/cmd/tollgate/internal/client"
	"github.com/tollgate/tollgate/cmd/tollgate/internal/display"
	"github.com/tollgate/tollgate/node/admin/api"
	"github.com/tollgate/tollgate/store"
)

func (a *app) backupCommand() *cobra.Command {
	var f clientFlags
	var output string
	cmd := &cobra.Command{
		Use:   "backup -o FILE",
		Short: "Back up the cluster to a file",
		Long: "Back up the cluster's APIs (including their revisions and secrets), quota counters, consumers, usage records\n" +
			"and audit log. The cluster keeps serving requests during the backup. The file is readable only by its owner,\n" +
			"and an existing file is replaced only once the new backup is complete.",
		Example: "  tollgate backup -o tollgate-$(date +%F).backup",
		Args:    cli.Takes(),
		RunE: func(cmd *cobra.Command, _ []string) error {
			if output == "" {
				return cli.Usagef("-o is required; set it to the file to write")
			}

			c, err := a.client(&f)
			if err != nil {
				return err
			}
			size, err := writeBackup(cmd.Context(), c, output)
			if err != nil {
				return err
			}
			return a.Print(fmt.Appendf(nil, "%s: %d bytes\n", cli.Cell(output), size))
		},
	}

	f.add(cmd)
	cmd.Flags().StringVarP(&output, "output", "o", "", "write the backup to `FILE`")
	return cmd
}

// writeBackup writes a backup to a file with mode 0600. It replaces an existing file only once the backup is
// complete and synced, and preserves symlinks.
func writeBackup(ctx context.Context, c *client.Client, name string) (size int64, err error) {
	if target, err := filepath.EvalSymlinks(name); err == nil {
		name = target
	}
	info, err := os.Stat(name)
	isStream := err == nil && !info.Mode().IsRegular() // a pipe, or /dev/stdout
	tempDir := filepath.Dir(name)
	if isStream {
		tempDir = ""
	}

	file, err := os.CreateTemp(tempDir, filepath.Base(name)+".*")
	if err != nil {
		return 0, err
	}
	defer os.Remove(file.Name()) // in case it is not renamed

	err = c.WithNode(ctx, true, func(node *api.Client) error {
		if _, err := file.Seek(0, io.SeekStart); err != nil {
			return err
		}
		if err := file.Truncate(0); err != nil {
			return err
		}
		size, err = node.Backup(ctx, file)
		return err
	})

	if err == nil && isStream {
		err = copyTo(name, file)
	} else if err == nil {
		err = file.Sync()
	}
	if closeErr := file.Close(); err == nil {
		err = closeErr
	}
	if err != nil || isStream {
		return size, err
	}

	if err := os.Rename(file.Name(), name); err != nil {
		return size, err
	}
	return size, syncDir(filepath.Dir(name))
}

// copyTo copies a file to a pipe or device.
func copyTo(name string, file *os.File) error {
	to, err := os.OpenFile(name, os.O_WRONLY, 0)
	if err != nil {
		return err
	}
	_, err = file.Seek(0, io.SeekStart)
	if err == nil {
		_, err = io.Copy(to, file)
	}
	return errors.Join(err, to.Close())
}

// syncDir flushes a directory's entries to disk.
func syncDir(path string) error {
	dir, err := os.Open(path)
	if err != nil {
		return err
	}
	return errors.Join(dir.Sync(), dir.Close())
}

func (a *app) restoreCommand() *cobra.Command {
	var f clientFlags
	var confirm, withoutSecrets bool
	var keyFile string
	cmd := &cobra.Command{
		Use:   "restore FILE",
		Short: "Restore a cluster from a backup",
		Long: "Replace a cluster's APIs, quotas, consumers and usage records with those in a backup. The cluster keeps its\n" +
			"members, ID and audit log. Quota units that nodes had leased when the backup was taken count as used. A\n" +
			"corrupt file is rejected and changes nothing. Prepaid balances are rewound to the time of the backup.\n\n" +
			"An empty cluster is restored immediately. If the cluster already has APIs, you must add --confirm; without it,\n" +
			"the command changes nothing and lists the API keys that would stop working or become valid again, and the\n" +
			"consumers whose suspension would change.\n\n" +
			"The backup's secrets replace those with the same names. If they were encrypted with another cluster key, the\n" +
			"command fails unless you add --backup-key-file or --without-secrets.",
		Args: cli.Takes("FILE"),
		RunE: func(cmd *cobra.Command, args []string) error {
			if keyFile != "" && withoutSecrets {
				return cli.Usagef("--backup-key-file cannot be combined with --without-secrets")
			}
			file, size, err := openBackup(args[0])
			if err != nil {
				return err
			}
			defer file.Close()

			query := url.Values{}
			if confirm {
				query.Set("confirm", "true")
			}
			if withoutSecrets {
				query.Set("withoutSecrets", "true")
			}

			key := ""
			if keyFile != "" {
				if key, err = readClusterKey("--backup-key-file", keyFile); err != nil {
					return err
				}
			}
			if !cmd.Flags().Changed("timeout") { // allow for a slow upload
				f.timeout = restoreTimeout(size)
			}

			rq := api.Request{
				Method:     http.MethodPost,
				Path:       api.RestorePath,
				Query:      query,
				Stream:     file,
				StreamSize: size,
				Type:       "application/octet-stream",
				BackupKey:  key,
			}
			return a.call(cmd, &f, rq, a.showRestored)
		},
	}
	f.add(cmd)
	cmd.Flags().BoolVar(&confirm, "confirm", false, "restore even if the cluster already has APIs")
	cmd.Flags().StringVar(&keyFile, "backup-key-file", "",
		"`FILE` containing the cluster key that encrypted the backup's secrets")
	cmd.Flags().BoolVar(&withoutSecrets, "without-secrets", false,
		"skip the values of the backup's secrets but keep their --apis; "+
			"an API that lacks one responds with HTTP 503 until you store it")
	return cmd
}

// openBackup opens a backup and returns its size, which is 0 for a pipe.
func openBackup(name string) (file *os.File, size int64, err error) {
	info, err := os.Stat(name)
	if err == nil && info.IsDir() {
		return nil, 0, fmt.Errorf("%s is a directory", name)
	}
	if err == nil && info.Mode().IsRegular() {
		size = info.Size()
	}

	file, err = os.Open(name)
	return file, size, err
}

// restoreTimeout allows an hour per GiB, or a day if the size is unknown.
func restoreTimeout(size int64) time.Duration {
	if size == 0 {
		return 24 * time.Hour
	}
	return time.Duration(1+size>>30) * time.Hour
}

// showRestored prints the result of a restore, including the API keys and suspensions that it has changed.
func (a *app) showRestored(response []byte, out *bytes.Buffer) error {
	var r api.Restored
	if err := client.Decode(response, &r); err != nil {
		return err
	}

	fmt.Fprintf(out, "Restored the backup taken at %s from cluster %s: %s%s\n",
		cli.Cell(r.CreatedAt), cli.Cell(r.ClusterID), cli.Plural(r.Domains, "API"), display.NotYetOn(r.Pending))
	for _, w := range r.Warnings {
		fmt.Fprintln(a.Stderr, "warning:", cli.Cell(w))
	}

	for _, k := range r.Keys {
		effect := "is no longer valid"
		if k.Valid {
			effect = "is valid again"
		}
		effect = cmp.Or(k.ExpiryChange(), effect)
		fmt.Fprintf(out, "%s/%s: API key %s… %s\n",
			cli.Cell(k.Domain), cli.Cell(k.Consumer), cli.Cell(k.Prefix), cli.Cell(effect))
	}
	if more := r.KeysRestored + r.KeysEnded - len(r.Keys); more > 0 {
		fmt.Fprintf(out, "and %d more\n", more)
	}

	showSuspensions(&r, out)
	return nil
}

// showSuspensions lists the consumers whose suspension a restore has changed.
func showSuspensions(r *api.Restored, out *bytes.Buffer) {
	for _, c := range r.Suspensions {
		effect := "is no longer suspended"
		if c.Suspended {
			effect = "is suspended again"
		}
		fmt.Fprintf(out, "%s/%s: the consumer %s\n", cli.Cell(c.Domain), cli.Cell(c.Consumer), effect)
	}
	if more := r.SuspensionsLifted + r.SuspensionsImposed - len(r.Suspensions); more > 0 {
		fmt.Fprintf(out, "and %d more consumers\n", more)
	}
}

func (a *app) recoverCommand() *cobra.Command {
	var r recovery
	var members []string
	cmd := &cobra.Command{
		Use:   "recover --data-dir DIR --yes",
		Short: "Recover a cluster that has permanently lost its quorum",
		Long: "Recover a cluster from one surviving node after a majority of its nodes has been permanently lost. Stop the\n" +
			"node first. Choose the survivor with the latest log entry, because changes that reached only the other nodes\n" +
			"are lost, and this node's uncommitted entries become committed.\n\n" +
			"The command first contacts the other members, and fails if a majority responds. The cluster keeps its ID, but\n" +
			"the other nodes must rejoin with empty data directories. Nodes listed in --members remain as nonvoting members\n" +
			"until they rejoin, and the command fails if one of them has more recent data.\n\n" +
			"Without --yes, the command only shows what it would do.",
		Example: "  tollgate recover --data-dir /var/lib/tollgate --yes\n" +
			"  tollgate recover --data-dir /var/lib/tollgate --members n2=10.0.0.2:7001,n3=10.0.0.3:7001 --yes",
		Args: cli.Takes(),
		RunE: func(cmd *cobra.Command, _ []string) error {
			if r.dataDir == "" {
				return cli.Usagef("--data-dir is required; set it to the surviving node's data directory")
			}
			var err error
			if r.survivors, err = parseMembers(members); err != nil {
				return err
			}
			return a.recover(cmd.Context(), &r)
		},
	}

	cmd.Flags().StringVar(&r.dataDir, "data-dir", "", "`DIR` containing the surviving node's data")
	cmd.Flags().StringVar(&r.id, "id", "", "the node's `ID`, needed only if its data directory is too old to record it")
	cmd.Flags().StringSliceVar(&members, "members", nil,
		"the other surviving members and their cluster addresses, as `ID=ADDRESS,…`")
	cmd.Flags().BoolVar(&r.yes, "yes", false, "perform the recovery instead of only describing it")
	addKeyFile(cmd, &r.keyFile)
	return cmd
}

// recovery contains the options for recover.
type recovery struct {
	dataDir, id, keyFile string
	survivors            []store.Server
	yes                  bool
}

// parseMembers parses --members.
func parseMembers(list []string) (members []store.Server, err error) {
	for _, item := range list {
		id, addr, ok := strings.Cut(item, "=")
		if !ok {
			return nil, cli.Usagef("--members %s: must be ID=ADDRESS, such as n2=10.0.0.2:7001", cli.Cell(item))
		}
		if err := cluster.CheckID(id); err != nil {
			return nil, cli.Usagef("--members %s: the ID %w", cli.Cell(item), err)
		}
		if err := cluster.CheckAddress(addr); err != nil {
			return nil, cli.Usagef("--members %s: the address %w", cli.Cell(item), err)
		}

		if slices.ContainsFunc(members, func(m store.Server) bool { return m.ID == id }) {
			return nil, cli.Usagef("--members: %s is listed twice", id)
		}
		members = append(members, store.Server{ID: id, Address: addr})
	}
	return members, nil
}

var errNotConfirmed = errors.New("not confirmed")

func (a *app) recover(ctx context.Context, r *recovery) error {
	key, err := a.clusterKeyOf(r.keyFile)
	if err != nil {
		return err
	}
	var authority *pki.Authority
	if key != "" {
		if authority, err = pki.Derive(key); err != nil {
			return err
		}
	}

	confirm := func(found store.Recoverable) ([]store.Server, error) {
		others, err := r.others(found)
		if err != nil {
			return nil, err
		}

		surveyed := cluster.Survey(ctx, found.ID, found.Identity, authority, others)
		a.printSurvey(found, surveyed)
		if err := r.checkSafe(found, surveyed); err != nil {
			return nil, err
		}

		if !r.yes {
			return nil, errNotConfirmed
		}
		return r.survivors, nil
	}

	done, err := store.Recover(r.dataDir, r.id, slog.New(slog.DiscardHandler), confirm)
	if errors.Is(err, errNotConfirmed) {
		return cli.Usagef("nothing was changed; add --yes to recover")
	}
	if err != nil {
		return err
	}

	membership := "now has " + cli.Cell(done.ID) + " as its only member"
	if len(r.survivors) > 0 {
		membership = "now has " + cli.Plural(1+len(r.survivors), "member") + ", with " + cli.Cell(done.ID) + " as the only voter"
	}
	return a.Print(fmt.Appendf(nil, "Cluster %s %s (generation %d, %s).\n"+
		"Start this node as usual, then start the others with --join and empty data directories.\n",
		cli.Cell(done.ClusterID), membership, done.Generation, cli.Plural(done.APIs, "API")))
}

// others returns the other members, preferring the addresses in --members. It also removes this node from
// r.survivors.
func (r *recovery) others(found store.Recoverable) (others []store.Server, err error) {
	r.survivors = slices.DeleteFunc(r.survivors, func(m store.Server) bool { return m.ID == found.ID })
	for _, m := range found.Before {
		if m.ID == found.ID {
			continue
		}
		for _, s := range r.survivors {
			if s.ID == m.ID {
				m.Address = s.Address
			}
		}
		others = append(others, m)
	}

	for _, s := range r.survivors {
		if !slices.ContainsFunc(others, func(m store.Server) bool { return m.ID == s.ID }) {
			return nil, cli.Usagef("--members: %s is not a member of this cluster; the other members are %s", s.ID, memberIDs(others))
		}
	}
	return others, nil
}

func memberIDs(members []store.Server) string {
	var list []string
	for _, m := range members {
		list = append(list, cli.Cell(m.ID))
	}
	return strings.Join(list, ", ")
}

// printSurvey prints each node's log position and warns about possible data loss.
func (a *app) printSurvey(found store.Recoverable, surveyed []cluster.Survivor) {
	fmt.Fprintf(a.Stderr, "The log of node %s ends at entry %d (term %d). Its cluster had %s.\n",
		cli.Cell(found.ID), found.Index, found.Term, cli.Plural(len(found.Before), "member"))

	var others []store.Server
	for _, s := range surveyed {
		others = append(others, s.Server)
		if s.Err != nil {
			fmt.Fprintf(a.Stderr, "%s is unreachable: %s\n", cli.Cell(s.ID), cli.Cell(s.Err.Error()))
		} else {
			fmt.Fprintf(a.Stderr, "%s is reachable, and its log ends at entry %d (term %d).\n",
				cli.Cell(s.ID), s.Index, s.Term)
		}
	}

	if len(others) > 0 {
		fmt.Fprintf(a.Stderr,
			"Recovery discards anything that reached only %s, including acknowledged changes and quota usage.\n"+
				"Everything in this node's log takes effect, even if it was never committed.\n"+
				"The other nodes must be stopped, and must never restart with their old data.\n",
			memberIDs(others))
	}
}

// checkSafe returns an error if this node must not recover, because a quorum is still reachable or another
// survivor has a more recent log.
func (r *recovery) checkSafe(found store.Recoverable, surveyed []cluster.Survivor) error {
	voters := 0
	for _, m := range found.Before {
		if m.Voter {
			voters++
		}
	}

	var reachable []store.Server
	for _, s := range surveyed {
		if s.Err == nil && s.Voter {
			reachable = append(reachable, s.Server)
		}
	}
	if len(reachable) > voters/2 {
		return fmt.Errorf("the cluster still has a quorum: %s responded, out of %s; "+
			"start this node as usual, and nothing will be lost",
			memberIDs(reachable), cli.Plural(voters, "voter"))
	}

	for _, s := range surveyed {
		if len(r.survivors) > 0 && s.Ahead(found.Index, found.Term) {
			return fmt.Errorf("%s has a more recent log, which ends at entry %d (term %d); recover that node instead",
				cli.Cell(s.ID), s.Index, s.Term)
		}
	}
	return nil
}
