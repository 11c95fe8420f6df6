package remote

import (
	"context"
	"errors"
	"os"
	"path"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/sasl/scram"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/backup/archive"
	"github.com/leatlog/leat/internal/store/cryptfs"
	"github.com/leatlog/leat/internal/store/db"
	"github.com/leatlog/leat/internal/test/e2e/fixture"
	"github.com/leatlog/leat/leattest"
)

var lastGoodTime = regexp.MustCompile(`last good time, (\S+)`)

// TestLostObjectNeverRestoresWrongData removes and corrupts each object in turn.
func TestLostObjectNeverRestoresWrongData(t *testing.T) {
	bubble(t, func(t *testing.T, b *leattest.Bucket) {
		m := newMachine(t, b, "a").start()
		ends := make(map[time.Time]leat.Offset)
		var end leat.Offset
		for range 4 {
			end = m.write(2, 3000)
			ends[time.Now().UTC()] = end
			time.Sleep(25 * time.Minute)
		}
		m.stop()
		failed := make(map[bool][]string) // the kinds of objects, by remove
		for _, name := range names(t, b, "") {
			for _, remove := range []bool{true, false} {
				repair := damage(t, b, name, remove)
				c := newMachine(t, b, "copy")
				c.remote.ReadOnly = true
				if err := c.open(); err == nil {
					require.Equal(t, end, c.end("s"), name)
					c.stop()
				} else {
					failed[remove] = append(failed[remove], strings.Split(name, "/")[0])
					require.ErrorIs(t, err, leat.ErrRemote)
					require.ErrorContains(t, err, name)
					if match := lastGoodTime.FindStringSubmatch(err.Error()); match != nil {
						at, err := time.Parse(time.RFC3339Nano, match[1])
						require.NoError(t, err)
						require.LessOrEqual(t, restoredEnd(t, b, at), end)
					}
				}
				if remove && strings.HasPrefix(name, "files/") {
					_, err := archive.Check(t.Context(), b)
					require.ErrorContains(t, err, name)
				}
				repair()
			}
		}
		// How many objects have no replacement in an older snapshot depends on when Pebble compacts.
		require.Contains(t, failed[true], "files")
		require.Subset(t, failed[false], []string{"files", "log"})
		_, err := archive.Check(t.Context(), b)
		require.NoError(t, err)
	})
}

func TestRestoreTimeBetweenRuns(t *testing.T) {
	// Each case continues after the Log has closed. What it writes is not in the backup of that time.
	for name, meanwhile := range map[string]func(m *machine){
		"restart":  func(*machine) {},
		"new disk": func(m *machine) { m.disk.Wipe() },
		"read-only run": func(m *machine) {
			m.config.Remote = nil
			m.config.ReadOnly = true
			m.start().stop()
			m.config.Remote = &m.remote
			m.config.ReadOnly = false
		},
		"run without the bucket": func(m *machine) {
			m.config.Remote = nil
			fill(m.t, m.start().Log, "s", 1, 100)
			m.stop()
			m.config.Remote = &m.remote
		},
		"crash in an outage": func(m *machine) {
			m.bucket.SetFault(down)
			fill(m.t, m.start().Log, "s", 1, 100)
			m.kill()
		},
		"crash before the first snapshot": func(m *machine) {
			m.bucket.SetFault(func(_ context.Context, r leattest.BucketRequest) error {
				if r.Op == "create" && strings.HasPrefix(r.Name, "snapshots/") {
					return errDown
				}
				return nil
			})
			fill(m.t, m.start().Log, "s", 1, 100)
			m.kill()
		},
	} {
		t.Run(name, func(t *testing.T) {
			bubble(t, func(t *testing.T, b *leattest.Bucket) {
				pause := func() time.Time {
					defer time.Sleep(time.Minute)
					time.Sleep(time.Minute)
					return time.Now()
				}
				m := newMachine(t, b, "a").start()
				end := m.write(2, 100)
				m.stop()
				closed := pause()
				meanwhile(m)
				later := pause()
				written := m.start().end("s") > end
				m.write(1, 100)
				m.kill()
				crashed := pause()
				m.start().write(1, 100)

				require.Equal(t, end, restoredEnd(t, b, closed))
				info, err := leat.DescribeBackup(t.Context(), b)
				require.NoError(t, err)
				require.True(t, info.Ranges[0].To.After(closed))
				require.Equal(t, written, later.After(info.Ranges[0].To))
				require.Equal(t, written, errors.Is(newMachine(t, b, "copy").restore(later), leat.ErrNoBackup))
				require.ErrorContains(t, newMachine(t, b, "copy").restore(crashed), "is in a gap")
			})
		})
	}
}

func TestRunOfAnEarlierReleaseWithoutTheBucketIsAGap(t *testing.T) {
	for name, restored := range map[string]bool{"closed": false, "restored": true} {
		t.Run(name, func(t *testing.T) {
			bubble(t, func(t *testing.T, b *leattest.Bucket) {
				m := newMachine(t, b, "a").start()
				m.write(1, 100)
				m.stop()
				if restored {
					m = newMachine(t, b, "b")
					require.NoError(t, m.restore(time.Time{}))
				}
				time.Sleep(time.Minute)

				m.config.Remote = nil
				fill(t, m.start().Log, "s", 1, 100)
				state, _, err := m.store.Get(db.TapSetting)
				require.NoError(t, err)
				state = regexp.MustCompile(`"opened":".*?",`).ReplaceAll(state, nil) // 0.7.0 does not record it
				require.NoError(t, m.store.SetUncaptured(db.TapSetting, state))
				time.Sleep(time.Minute)
				during := time.Now()
				m.stop()
				time.Sleep(time.Minute)

				m.config.Remote = &m.remote
				m.start().write(1, 100)
				require.ErrorContains(t, newMachine(t, b, "copy").restore(during), "is in a gap")
			})
		})
	}
}

func TestRestoreOnFullDisk(t *testing.T) {
	bubble(t, func(t *testing.T, b *leattest.Bucket) {
		production := newMachine(t, b, "a").start()
		production.write(1, 100)
		end := production.write(8, 500_000)
		time.Sleep(time.Minute)
		m := newMachine(t, b, "a")
		m.disk.SetCapacity(2 << 20)
		require.ErrorIs(t, m.open(), leat.ErrDiskFull)
		files, err := m.disk.Files(dataDir, "")
		require.NoError(t, err)
		require.LessOrEqual(t, len(slices.DeleteFunc(files, func(f string) bool { return cryptfs.IsKeyFile(path.Base(f)) })), 1, "only the lock file")
		require.Equal(t, end+1, production.write(1, 100), "a failed restore fences nobody")
	})
}

func TestPowerLossDuringRestore(t *testing.T) {
	bubble(t, func(t *testing.T, b *leattest.Bucket) {
		first := newMachine(t, b, "a").start()
		first.write(1, 3000)
		end := first.write(3, 3000)
		first.stop()
		for sync, done := 1, false; !done; sync++ {
			m := newMachine(t, b, "a")
			done = true
			m.disk.AtSync(sync, func() {
				done = false
				m.disk.Crash(50)
			})
			_ = m.restore(time.Time{}) // continues on the disk of the ended boot
			m.disk.AtSync(0, nil)
			m.remote.ReadOnly = true
			require.Equal(t, end, m.start().end("s"), "sync %d", sync)
			m.stop()
		}
	})
}

func TestRestoreLeavesDataAlone(t *testing.T) {
	t.Parallel()
	ctx, dir := t.Context(), t.TempDir()
	b := leat.DirBucket(t.TempDir())
	require.ErrorIs(t, leat.Restore(ctx, b, filepath.Join(dir, "none"), time.Time{}), leat.ErrNoBackup)
	l := fixture.Open(t, leat.Config{Dir: filepath.Join(dir, "log"), AutoCreateTopics: true, Remote: &leat.RemoteConfig{Bucket: b}})
	require.NoError(t, l.WaitBackup(ctx))
	end := fill(t, l, "s", 3, 200_000)
	require.NoError(t, l.Close())

	require.NoError(t, os.WriteFile(filepath.Join(dir, "notes"), nil, 0o600))
	for _, used := range []string{dir, filepath.Join(dir, "log")} {
		require.ErrorAs(t, leat.Restore(ctx, b, used, time.Time{}), new(*leat.DirectoryError))
	}
	canceled, cancel := context.WithCancel(ctx)
	require.ErrorIs(t, leat.Restore(canceled, b, filepath.Join(dir, "copy"), time.Time{}, leat.WithRestoreProgress(func(leat.RestoreProgress) { cancel() })), context.Canceled)
	var last leat.RestoreProgress
	require.NoError(t, leat.Restore(ctx, b, filepath.Join(dir, "copy"), time.Time{}, leat.WithRestoreProgress(func(p leat.RestoreProgress) { last = p })))
	require.Equal(t, last.TotalBytes, last.Bytes)
	require.NotZero(t, last.Time)
	_, to, err := read(ctx, fixture.Open(t, leat.Config{Dir: filepath.Join(dir, "copy")}), "s")
	require.NoError(t, err)
	require.Equal(t, end, to)
}

func TestRestoreAbortsTransactionsAndKeepsUsers(t *testing.T) {
	bubble(t, func(t *testing.T, b *leattest.Bucket) {
		ctx, m := t.Context(), newMachine(t, b, "a").start()
		admin := leat.KafkaUser{Name: "admin", Password: "a-long-test-password"}
		connect := func(user leat.KafkaUser, opts ...kgo.Opt) *kgo.Client {
			addr, dial := leattest.ServeKafkaInMemory(t, m.Log, leat.WithKafkaInsecure(), leat.WithKafkaAccess(leat.KafkaAccess{Admin: admin}))
			return fixture.NewKafkaClient(t, addr, append(opts, kgo.Dialer(dial), kgo.SASL(scram.Auth{User: user.Name, Pass: user.Password}.AsSha256Mechanism()))...)
		}
		end := m.write(2, 100)
		k := connect(admin, kgo.TransactionalID("t"))
		ada := leat.KafkaUser{Name: "ada", Password: "another-test-password"}
		_, err := kadm.NewClient(k).AlterUserSCRAMs(ctx, nil, []kadm.UpsertSCRAM{{User: ada.Name, Mechanism: kadm.ScramSha256, Iterations: 4096, Password: ada.Password}})
		require.NoError(t, err)
		_, err = kadm.NewClient(k).CreateACLs(ctx, kadm.NewACLs().Topics("s").ResourcePatternType(kadm.ACLPatternLiteral).Allow("User:ada").AllowHosts().Operations(kadm.OpRead))
		require.NoError(t, err)
		require.NoError(t, k.BeginTransaction())
		require.NoError(t, k.ProduceSync(ctx, &kgo.Record{Topic: "s", Value: []byte("half")}).FirstErr())
		require.NoError(t, m.WaitBackup(ctx))
		k.Close()
		m.kill()
		m.disk.Wipe()

		fixture.Produce(t, m.start().Log, "s", 0, "after")
		require.Len(t, fixture.CommittedValues(t, m.Log, "s"), int(end)+1)
		k = connect(ada)
		defer k.Close()
		epochs, err := kadm.NewClient(k).OffsetForLeaderEpoch(ctx, kadm.OffsetForLeaderEpochRequest{"s": {0: 0}})
		require.NoError(t, err)
		require.NoError(t, epochs["s"][0].Err)
		require.EqualValues(t, end+2, epochs["s"][0].EndOffset, "a client that has read further sees the truncation")
	})
}
