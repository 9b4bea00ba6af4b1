package main

import (
	"strings"

	"github.com/spf13/cobra"

	"github.com/tollgate/tollgate/cluster/pki"
	"github.com/tollgate/tollgate/cmd/cli"
	"github.com/tollgate/tollgate/node"
)

// maxSecretBytes caps a token or key file. A larger file must be the wrong one.
const maxSecretBytes = 4 << 10

// secretOf returns a secret from a flag, a file flag or the corresponding environment variables, in that order.
// It returns "" if none is set.
func (a *app) secretOf(flag, value, fileFlag, file, env, envFile string) (string, error) {
	switch {
	case value != "" && file != "":
		return "", cli.Usagef("%s cannot be combined with %s", flag, fileFlag)
	case value != "":
		return checkSecret(flag, value)
	case file != "":
		return readSecret(fileFlag, file)
	case a.Env[env] != "" && a.Env[envFile] != "":
		return "", cli.Usagef("%s and %s are both set; unset one of them", env, envFile)
	case a.Env[env] != "":
		return checkSecret(env, a.Env[env])
	case a.Env[envFile] != "":
		return readSecret(envFile, a.Env[envFile])
	}
	return "", nil
}

// clusterKeyOf returns the cluster key from --cluster-key-file or the environment, or "" if neither is set.
func (a *app) clusterKeyOf(file string) (string, error) {
	switch env, envFile := a.Env[envClusterKey], a.Env[envClusterKeyFile]; {
	case file != "":
		return readClusterKey("--"+node.ClusterKeyFile, file)
	case env != "" && envFile != "":
		return "", cli.Usagef("%s and %s are both set; unset one of them", envClusterKey, envClusterKeyFile)
	case env != "":
		return checkClusterKey(envClusterKey, env)
	case envFile != "":
		return readClusterKey(envClusterKeyFile, envFile)
	}
	return "", nil
}

// readClusterKey reads a cluster key file, which may also contain the previous key. The setting name is used in
// errors.
func readClusterKey(setting, file string) (string, error) {
	raw, err := node.ReadSecretFile(file, maxSecretBytes)
	if err != nil {
		return "", cli.Usagef("%s %w", setting, err)
	}
	where := setting + " " + file
	if strings.TrimSpace(string(raw)) == "" {
		return "", cli.Usagef("%s: is empty", where)
	}
	return checkClusterKey(where, string(raw))
}

// checkClusterKey validates and normalizes a cluster key to one key per line, with the active key first.
func checkClusterKey(where, text string) (string, error) {
	var keys []string
	for line := range strings.Lines(strings.TrimSpace(text)) {
		line = strings.TrimSpace(line)
		if line == "" {
			continue
		}
		key, err := checkSecret(where, line)
		if err != nil {
			return "", err
		}
		keys = append(keys, key)
	}
	return strings.Join(keys, "\n"), nil
}

// readSecret reads a file that contains a single secret. The setting name is used in errors.
func readSecret(setting, file string) (string, error) {
	raw, err := node.ReadSecretFile(file, maxSecretBytes)
	if err != nil {
		return "", cli.Usagef("%s %w", setting, err)
	}
	return oneSecret(setting+" "+file, raw)
}

// readLegacySecret reads a legacy secret file. It skips the permission check, which earlier releases did not
// have.
func readLegacySecret(setting, file string) (string, error) {
	raw, err := node.ReadTextFile(file, maxSecretBytes)
	if err != nil {
		return "", cli.Usagef("%s %w", setting, err)
	}
	return oneSecret(setting+" "+file, raw)
}

// oneSecret trims and validates a file's secret.
func oneSecret(where string, raw []byte) (string, error) {
	secret := strings.TrimSpace(string(raw))
	if secret == "" {
		return "", cli.Usagef("%s: is empty", where)
	}
	return checkSecret(where, secret)
}

// checkSecret rejects a secret that cannot be sent in an HTTP header.
func checkSecret(setting, secret string) (string, error) {
	for _, c := range []byte(secret) {
		if c <= ' ' || c > '~' {
			return "", cli.Usagef("%s: must be one line of printable ASCII characters, without spaces", setting)
		}
	}
	return secret, nil
}

func (a *app) keygenCommand() *cobra.Command {
	return &cobra.Command{
		Use:   "keygen",
		Short: "Generate a cluster key",
		Long: "Generate a cluster key. Give the same key to every node, with --cluster-key-file or TOLLGATE_CLUSTER_KEY, and\n" +
			"keep it secret, because anyone who has it can join the cluster.",
		Example: "  (umask 077; tollgate keygen > cluster.key)",
		Args:    cli.Takes(),
		RunE: func(*cobra.Command, []string) error {
			return a.Print(cli.Line([]byte(pki.NewKey())))
		},
	}
}

func (a *app) caCommand() *cobra.Command {
	var keyFile string
	cmd := &cobra.Command{
		Use:   "ca",
		Short: "Print the cluster's CA certificate",
		Long: "Print the CA certificate that is derived from the cluster key, in PEM format. It is not secret, so clients can\n" +
			"use it to verify the admin API without having the key: pass it to tollgate with --admin-ca, or to curl with\n" +
			"--cacert. During a key rotation, the output contains two certificates.",
		Example: "  tollgate ca --cluster-key-file cluster.key > ca.pem",
		Args:    cli.Takes(),
		RunE: func(*cobra.Command, []string) error {
			key, err := a.clusterKeyOf(keyFile)
			if err != nil {
				return err
			}
			if key == "" {
				return cli.Usagef("the cluster key is required; set it with --%s or %s", node.ClusterKeyFile, envClusterKey)
			}
			if err := pki.CheckKeys(key); err != nil {
				return cli.Usagef("--%s: %w", node.ClusterKeyFile, err)
			}

			authority, err := pki.Derive(key)
			if err != nil {
				return err
			}
			return a.Print(cli.Line(authority.CertificatePEM()))
		},
	}

	addKeyFile(cmd, &keyFile)
	return cmd
}
