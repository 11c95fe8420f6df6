// Package miniotest runs a MinIO server for tests and benchmarks.
package miniotest

import (
	"context"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"testing"
	"time"

	"github.com/minio/minio-go/v7"
	"github.com/minio/minio-go/v7/pkg/credentials"

	"github.com/leatlog/leat/internal/test/addrtest"
)

// The credentials of every server.
const (
	AccessKeyID     = "leat-test-key"
	SecretAccessKey = "leat-test-secret"
)

const (
	bucketName   = "leat"
	region       = "us-east-1"
	startTimeout = time.Minute
	pollInterval = 50 * time.Millisecond
)

// Start runs a server on a loopback port until the test ends, and returns the URL of an empty bucket for leats3.Open.
// It skips the test if minio is not on PATH.
//
// Start puts the credentials in the environment, where leats3.Open and child processes find them. The test
// therefore cannot be parallel.
func Start(t testing.TB) (url string) {
	t.Helper()
	program, err := exec.LookPath("minio")
	if err != nil {
		t.Skip("needs minio on PATH, from the conda-forge package minio-server")
	}
	dir, addr := t.TempDir(), addrtest.Free(t)
	for name, value := range map[string]string{
		"AWS_ACCESS_KEY_ID": AccessKeyID, "AWS_SECRET_ACCESS_KEY": SecretAccessKey, "AWS_SESSION_TOKEN": "", "AWS_PROFILE": "",
		"AWS_CONFIG_FILE": filepath.Join(dir, "none"), "AWS_SHARED_CREDENTIALS_FILE": filepath.Join(dir, "none"),
	} {
		t.Setenv(name, value)
	}
	output, err := os.Create(filepath.Join(dir, "output"))
	if err != nil {
		t.Fatal(err)
	}
	defer output.Close()
	cmd := exec.Command(program, "server", "--quiet", "--address", addr, filepath.Join(dir, "data"))
	cmd.Env = []string{
		"HOME=" + dir, "MINIO_UPDATE=off", "MINIO_BROWSER=off", "MINIO_CALLHOME_ENABLE=off",
		"MINIO_ROOT_USER=" + AccessKeyID, "MINIO_ROOT_PASSWORD=" + SecretAccessKey,
	}
	cmd.Stdout, cmd.Stderr = output, output
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithTimeout(t.Context(), startTimeout)
	defer cancel()
	exited := make(chan struct{}) // closed once the process is reaped
	go func() {
		_ = cmd.Wait()
		cancel()
		close(exited)
	}()
	t.Cleanup(func() {
		_ = cmd.Process.Kill()
		<-exited
	})
	if err := createBucket(ctx, addr); err != nil {
		text, _ := os.ReadFile(output.Name())
		t.Fatalf("minio did not start: %v\n%s", err, text)
	}
	return "s3://" + bucketName + "?endpoint=http://" + addr + "&region=" + region
}

// createBucket retries until the server is ready.
func createBucket(ctx context.Context, addr string) error {
	client, err := minio.New(addr, &minio.Options{
		Creds:      credentials.NewStaticV4(AccessKeyID, SecretAccessKey, ""),
		Transport:  &http.Transport{DisableKeepAlives: true},
		Region:     region,
		MaxRetries: 1,
	})
	if err != nil {
		return err
	}
	for {
		if err := client.MakeBucket(ctx, bucketName, minio.MakeBucketOptions{}); err == nil || ctx.Err() != nil {
			return err
		}
		time.Sleep(pollInterval)
	}
}
