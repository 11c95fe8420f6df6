package main

import (
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"syscall"
)

// postgresBin returns the directory of Debian's PostgreSQL programs, which is not in PATH, or "".
func postgresBin() string {
	found, _ := filepath.Glob("/usr/lib/postgresql/*/bin/initdb") // fails only for a malformed pattern
	if len(found) == 0 {
		return ""
	}
	return filepath.Dir(found[len(found)-1])
}

func postgresServer(w *workspace) error {
	if postgresBin() != "" {
		return nil
	}
	return w.apt("postgresql", "postgresql") // not a command name, so apt always treats it as missing
}

// postgres is a PostgreSQL server with logical decoding. The user postgres needs no password.
type postgres struct {
	t          *trial
	host, port string
}

// startPostgres starts a server with an empty database. The trial removes it at its end.
func (t *trial) startPostgres() *postgres {
	dir, err := os.MkdirTemp("", "leat-postgres-") // the server's user may be unable to enter t.dir
	t.must(err)
	t.cleanup(func() error { return os.RemoveAll(dir) })
	var asUser []string
	if os.Geteuid() == 0 { // PostgreSQL does not run as root
		t.execute("chown", "postgres:", dir)
		asUser = []string{"setpriv", "--reuid=postgres", "--regid=postgres", "--clear-groups"}
	}
	command := func(program string, args ...string) []string {
		return slices.Concat(asUser, []string{"env", "--chdir", dir, filepath.Join(postgresBin(), program), "-D", dir}, args)
	}
	t.execute(command("initdb", "--username=postgres", "--auth=trust", "--encoding=UTF8", "--no-locale", "--no-sync")...)

	db := &postgres{t: t}
	db.host, db.port, err = net.SplitHostPort(t.freeAddrs(1)[0])
	t.must(err)
	n := &node{log: filepath.Join(t.dir, "postgres.log"),
		args: command("postgres", "-h", db.host, "-p", db.port, "--unix_socket_directories=", "--wal_level=logical", "--fsync=off")}
	t.must(n.start())
	t.cleanup(func() error {
		// SIGKILL would leave the server's children and shared memory behind.
		n.cmd.Process.Signal(syscall.SIGQUIT) // fails only if the server has exited
		return n.cmd.Wait()
	})
	t.await("PostgreSQL to start", func() bool {
		return exec.CommandContext(t.ctx, filepath.Join(postgresBin(), "pg_isready"), "-h", db.host, "-p", db.port, "-U", "postgres").Run() == nil
	})
	return db
}

// execute runs SQL statements in one transaction.
func (db *postgres) execute(statements string) {
	db.t.execute(filepath.Join(postgresBin(), "psql"), "--no-psqlrc", "-h", db.host, "-p", db.port, "-U", "postgres", "-c", statements)
}
