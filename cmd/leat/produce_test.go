package main

import (
	"bytes"
	"cmp"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"net"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
	"golang.org/x/text/encoding"
	"golang.org/x/text/encoding/charmap"
	"golang.org/x/text/encoding/htmlindex"
	"golang.org/x/text/encoding/unicode"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/cmd/leat/internal/charset"
	"github.com/leatlog/leat/internal/sim/faultdisk"
	"github.com/leatlog/leat/internal/sim/seam"
	"github.com/leatlog/leat/leattest"
)

func encoded(t testing.TB, e encoding.Encoding, s string) string {
	t.Helper()
	out, err := e.NewEncoder().String(s)
	require.NoError(t, err)
	return out
}

// TestProduceFiles produces the same records from input in various encodings and line endings.
func TestProduceFiles(t *testing.T) {
	t.Parallel()
	brokers := leattest.ServeKafka(t, newLog(t))
	const lines, json = "bj\u00f6rn:lamp\nada:chair\n", `{"key":"bj` + "\u00f6" + `rn","value":"lamp"}` + "\n" + `{"key":"ada","value":"chair"}` + "\n"
	latin1, utf16 := charmap.ISO8859_1, unicode.UTF16(unicode.BigEndian, unicode.UseBOM)
	bare := unicode.UTF16(unicode.LittleEndian, unicode.IgnoreBOM)
	for name, tt := range map[string]struct {
		stdin string
		args  string
	}{
		"as it is":                {lines, "-K :"},
		"no line feed at the end": {strings.TrimSuffix(lines, "\n"), "-K :"},
		"byte-order mark":         {"\ufeff" + lines, "-K :"},
		"CRLF":                    {strings.ReplaceAll(lines, "\n", "\r\n"), "-K :"},
		"CR":                      {strings.ReplaceAll(lines, "\n", "\r"), `-K : -D \r`},
		"UTF-16":                  {encoded(t, utf16, lines), "-K :"},
		"UTF-16, CRLF":            {encoded(t, utf16, strings.ReplaceAll(lines, "\n", "\r\n")), "-K :"},
		"UTF-16, no mark":         {encoded(t, bare, lines), "-K : --encoding utf-16le"},
		"Latin-1":                 {encoded(t, latin1, lines), "-K : --encoding latin1"},
		"JSON":                    {json, "-i json"},
		"JSON, byte-order mark":   {"\ufeff" + json, "-i json"},
		"JSON, CRLF":              {strings.ReplaceAll(json, "\n", "\r\n"), "-i json"},
		"JSON, UTF-16":            {encoded(t, utf16, json), "-i json"},
		"JSON, Latin-1":           {encoded(t, latin1, json), "-i json --encoding latin1"},
		"JSON, escapes":           {`{"key":"bj\u00f6rn","value":"lamp"}` + "\n" + `{"key":"ada","value":"chair"}`, "-i json"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			topic := strings.Map(func(r rune) rune {
				if strings.ContainsRune(" ,", r) {
					return '-'
				}
				return r
			}, name)
			mustLeat(t, tt.stdin, append([]string{"produce", topic, "--create", "--brokers", brokers}, strings.Fields(tt.args)...)...)
			require.Equal(t, "bj\u00f6rn=lamp\nada=chair\n", mustLeat(t, "", "consume", topic, "-e", "--format", `%k=%v\n`, "--brokers", brokers))
		})
	}
}

// TestProduceConcatenatedFiles joins files that each begin with a byte-order mark. The last one is empty.
func TestProduceConcatenatedFiles(t *testing.T) {
	t.Parallel()
	utf16le, utf16be := unicode.UTF16(unicode.LittleEndian, unicode.IgnoreBOM), unicode.UTF16(unicode.BigEndian, unicode.IgnoreBOM)
	encodings := map[string]encoding.Encoding{"utf-8": unicode.UTF8, "utf-16le": utf16le, "utf-16be": utf16be}
	for _, format := range []struct {
		record string
		config produceConfig
	}{
		{"ada,%d\n", produceConfig{input: "lines", keySeparator: ","}},
		{"ada,%d\r\n", produceConfig{input: "lines", keySeparator: ","}},
		{"ada,%d;", produceConfig{input: "lines", keySeparator: ",", delimiter: ";", hasDelimiter: true}},
		{`{"key":"ada","value":"%d"}` + "\n", produceConfig{input: "json"}},
	} {
		file := func(e encoding.Encoding, n int) string { return encoded(t, e, "\ufeff"+fmt.Sprintf(format.record, n)) }
		for name, first := range encodings {
			for _, flag := range []string{charset.Auto, name} {
				c := format.config
				c.encoding = flag
				records, warning, err := readRecords(t, c, file(first, 1)+file(first, 2)+encoded(t, first, "\ufeff"))
				require.NoError(t, err, "%s: %+v", name, c)
				require.Equal(t, []string{"ada=1", "ada=2"}, records, "%s: %+v", name, c)
				require.Empty(t, warning)
			}
		}
	}
}

func TestProduceRejectsBytesThatAreInvalidInItsEncoding(t *testing.T) {
	t.Parallel()
	for name, tt := range map[string]struct{ valid, invalid string }{
		"utf-8":       {"é\ufffd😀", "p\xe2te\n"},
		"utf-16le":    {"é\ufffd😀\ufffda", "\x00\xd8\xfd\xff\n\x00"}, // a lone surrogate before U+FFFD
		"utf-16be":    {"\ufffdé😀", "\x00a\x00"},
		"gb18030":     {"中\ufffd😀", "\xff\n"},
		"gbk":         {"中", "\x81\n"},
		"big5":        {"中", "a\x81\n"},
		"shift_jis":   {"日本", "\x81\n"},
		"euc-jp":      {"日本", "\xa1a\n"},
		"iso-2022-jp": {"日a本", "\xe9\n"},
		"euc-kr":      {"한", "\xfd\xff\n"},
		"iso-8859-7":  {"α", "\xd2\n"},
		"ascii":       {"a~", "p\xe4te\n"},
		"US-ASCII":    {"a~", "\xc3\xa4\n"},
	} {
		e, err := htmlindex.Get(name)
		require.NoError(t, err)
		const lines = 1000 // more than the buffers of a transform.Reader hold
		valid := encoded(t, e, strings.Repeat(tt.valid+"\n", lines))
		records, _, err := readRecords(t, produceConfig{input: "lines", encoding: name}, valid+tt.invalid)
		require.ErrorContains(t, err, "line 1001 of the input is not valid "+name)
		require.Equal(t, slices.Repeat([]string{"=" + tt.valid}, lines), records, name)
	}
	_, _, err := readRecords(t, produceConfig{input: "lines"}, "\xff\xfe\x00\xdc\n\x00")
	require.ErrorContains(t, err, "line 1 of the input is not valid utf-16le", "as the byte-order mark says")
}

func TestProduceHintsAtTheEncodingOfLinesWithNUL(t *testing.T) {
	t.Parallel()
	wide := encoded(t, unicode.UTF16(unicode.LittleEndian, unicode.IgnoreBOM), "{\"value\":\"é\"}\n")
	for _, c := range []produceConfig{{input: "lines"}, {input: "lines", encoding: "latin1"}, {input: "lines", keySeparator: "::"}, {input: "json"}} {
		_, warning, _ := readRecords(t, c, wide)
		require.Contains(t, warning, "line 1 of the input contains NUL bytes; if the input is UTF-16", "%+v", c)
	}
}

// readRecords returns the records that produce finds in stdin, as key=value.
func readRecords(t *testing.T, c produceConfig, stdin string) (records []string, warning string, err error) {
	c.maxRecordBytes, c.delimiter, c.encoding = 100, cmp.Or(c.delimiter, `\n`), cmp.Or(c.encoding, charset.Auto)
	reader, err := c.reader(strings.NewReader(stdin))
	require.NoError(t, err)
	for {
		r, _, err := reader.next()
		if errors.Is(err, io.EOF) {
			return records, reader.warning, nil
		} else if err != nil {
			return records, reader.warning, err
		}
		records = append(records, string(r.Key)+"="+string(r.Value))
	}
}

func TestProduceBlankLines(t *testing.T) {
	t.Parallel()
	plain, keyed := produceConfig{input: "lines"}, produceConfig{input: "lines", keySeparator: ":"}
	nulls, utf16 := produceConfig{input: "lines", emptyNull: true}, unicode.UTF16(unicode.LittleEndian, unicode.UseBOM)
	for name, tt := range map[string]struct {
		config               produceConfig
		stdin, want, warning string
	}{
		"last":                    {plain, "a\n\n", "=a", ""},
		"several":                 {plain, "a\n\n \t\n\n ", "=a", ""},
		"only":                    {plain, "\n", "", ""},
		"CRLF":                    {plain, "a\r\n\r\n", "=a", ""},
		"UTF-16":                  {plain, encoded(t, utf16, "a\r\n\r\n"), "=a", ""},
		"byte-order mark":         {plain, "a\n\ufeff\n", "=a", ""},
		"between records":         {plain, "a\n\n \nb\n\n", "=a|=|= |=b", "line 2 of the input is blank, and was stored as a record"},
		"keys":                    {keyed, "\na:1\n\nb:\n \n", "a=1|b=", ""},
		"empty spreadsheet row":   {produceConfig{input: "lines", keySeparator: `\t`}, "a\t1\n\t\n", "a=1", ""},
		"JSON":                    {produceConfig{input: "json"}, `{"value":"a"}` + "\n\n \n", "=a", ""},
		"after the delimiter":     {produceConfig{input: "lines", delimiter: ";", hasDelimiter: true}, "a;b;\n", "=a|=b", ""},
		"binary":                  {produceConfig{input: "lines", encoding: charset.Binary}, "a\n\t\n\n", "=a|=\t", ""},
		"no tombstone at the end": {nulls, "a\n\n", "=a", ""},
		"a tombstone alone":       {nulls, "\n", "=", ""},
	} {
		records, warning, err := readRecords(t, tt.config, tt.stdin)
		require.NoError(t, err, name)
		require.Equal(t, tt.want, strings.Join(records, "|"), name)
		require.Equal(t, tt.warning, warning, name)
	}
	_, _, err := readRecords(t, keyed, "a:1\n\nb\n")
	require.ErrorContains(t, err, "line 3 of the input has no key separator")
}

// A timestamp is stored as it is written, or the line is rejected.
func TestProduceSpecialTimestamps(t *testing.T) {
	t.Parallel()
	brokers := leattest.ServeKafka(t, newLog(t))
	const outside, malformed = "outside the years 1678 to 2261", "must be an RFC 3339 time with a zone"
	for i, tt := range []struct{ timestamp, millis, err string }{
		{`"0001-01-01T00:00:00Z"`, "", outside},
		{`"0001-01-01T01:00:00.0000000+01:00"`, "", outside},
		{`"0000-01-01T00:00:00Z"`, "", outside},
		{`"1601-01-01T00:00:00Z"`, "", outside},
		{`"9999-12-31T23:59:59Z"`, "", "INVALID_TIMESTAMP|further from now"},
		{`"0001-01-01T00:00:00"`, "", malformed},
		{`"0000-00-00 00:00:00Z"`, "", malformed},
		{`""`, "", malformed},
		{`0`, "", malformed},
		{`-1`, "", malformed},
		{`"1970-01-01T00:00:00Z"`, "0", ""},
		{`"1969-12-31T23:59:59.999Z"`, "-1", ""},
		{`"1900-01-01T00:00:00Z"`, "-2208988800000", ""},
	} {
		topic := fmt.Sprint("t", i)
		r := leatIn(t, testContext(t), `{"value":"x","timestamp":`+tt.timestamp+"}\n", "produce", topic, "--create", "-i", "json", "--brokers", brokers)
		require.Equal(t, tt.err == "", r.status == exitOK, "%s: %s", tt.timestamp, r.stderr)
		require.Regexp(t, tt.err, r.stderr, tt.timestamp)
		require.Equal(t, tt.millis, mustLeat(t, "", "consume", topic, "-e", "--format", "%m", "--brokers", brokers), tt.timestamp)
	}
}

// TestProduceBytes produces binary input unchanged.
func TestProduceBytes(t *testing.T) {
	t.Parallel()
	brokers := leattest.ServeKafka(t, newLog(t))
	for topic, tt := range map[string]struct{ stdin, args, want, hint string }{
		"binary":    {"\xff\xfe\x00\r\n\xef\xbb\xbf\r\n", "--encoding binary", "\xff\xfe\x00\r|\xef\xbb\xbf\r|", ""},
		"delimiter": {"a\r\nb\r\n", `-D \n`, "a\r|b\r|", ""},
		"zero":      {"a\nb\x00c\x00", `-D \0`, "a\nb|c|", ""},
		"latin1":    {"a\nbj\xf6rn\n", "", "a|bj\xf6rn|", "hint: line 2 of the input is not UTF-8 and was stored unchanged; use --encoding latin1"},
		"cr":        {"a\rb\r", "", "a\rb|", `hint: line 1 of the input contains carriage returns; if they are line endings, use --delimiter '\r'`},
	} {
		r := leatIn(t, testContext(t), tt.stdin, append([]string{"produce", topic, "--create", "--brokers", brokers}, strings.Fields(tt.args)...)...)
		require.Zero(t, r.status, r.stderr)
		require.Equal(t, tt.want, mustLeat(t, "", "consume", topic, "-e", "--format", "%v|", "--brokers", brokers), topic)
		if tt.hint == "" {
			require.Empty(t, r.stderr, topic)
		}
		require.Contains(t, r.stderr, tt.hint, topic)
	}
}

// TestProduceRejectsInvalidInput checks that the error names the line, and that only the records
// before it are stored.
func TestProduceRejectsInvalidInput(t *testing.T) {
	t.Parallel()
	log := newLog(t)
	brokers := leattest.ServeKafka(t, log)
	long := strings.Repeat("x", 2000)
	for i, tt := range []struct{ topic, args, stdin, want string }{
		{"small", "", "1\n2\n3\n" + long + "\n5\n6\n7\n8\n", `line 4 of the input: topic "small": record needs`},
		{"small", `-D \0`, "1\x002\x003\x00" + long + "\x005", `record 4 of the input: topic "small": record needs`},
		{"small", "--max-record-bytes 100", "1\n2\n3\n" + long + "\n5\n", "line 4 of the input is longer than 100 bytes"},
		{"compacted", "-i json", `{"key":"1","value":null}` + "\n\n" + `{"key":"2","value":null}` + "\n" + `{"key":"3","value":null}` + "\n" + `{"value":"x"}` + "\n" + `{"key":"5","value":null}`, `line 5 of the input: topic "compacted": record has no key`},
		{"small", "-i json", `{"value":"1"}` + "\n" + `{"value":"2"}` + "\n" + `{"value":"3"}` + "\n" + `{"timestamp":"2999-01-01T00:00:00Z","value":"4"}` + "\n" + `{"value":"5"}`, `line 4 of the input: topic "small": 2999-01-01T00:00:00`},
		{"small", "-i json", `{"value":"1"}` + "\n" + `{"value":"2"}` + "\n" + `{"value":"3"}` + "\n" + `{"value":"bj` + "\xf6" + `rn"}`, "line 4 of the input is not UTF-8, which JSON requires"},
		{"small", "-i json", `{"value":"1"}` + "\n" + `{"value":"\ud83d\ude00"}` + "\n" + `{"value":"3"}` + "\n" + `{"value":"\ud83d"}`, `line 4 of the input has the unpaired surrogate \ud83d`},
		{"compacted", "-i json", strings.Repeat(`{"key":"1","value":"a"}`+"\n", 3) + `{"key":"1"}`, "line 4 of the input has no value or value_base64"},
		{"small", "-K :", "1:a\n2:b\n3:c\n4\n", `line 4 of the input has no key separator ":"`},
	} {
		topic, cfg := fmt.Sprint(tt.topic, i), leat.TopicConfig{Partitions: 4, MaxMessageBytes: 1000}
		if tt.topic == "compacted" {
			cfg = leat.TopicConfig{CleanupPolicy: leat.Compact}
		}
		_, err := log.CreateTopic(t.Context(), topic, cfg)
		require.NoError(t, err)
		r := leatIn(t, testContext(t), tt.stdin, append([]string{"produce", topic, "--brokers", brokers}, strings.Fields(tt.args)...)...)
		require.Equal(t, exitFailed, r.status, tt.want)
		require.Contains(t, r.stderr, strings.ReplaceAll(tt.want, tt.topic, topic))
		require.Contains(t, r.stderr, "; 3 records were stored\n")
		require.Equal(t, 3, strings.Count(mustLeat(t, "", "consume", topic, "-e", "--format", "%K|", "--brokers", brokers), "|"), tt.want)
	}
}

// produceDropper is a connection that loses Produce requests.
type produceDropper struct{ net.Conn }

func (c produceDropper) Write(frame []byte) (int, error) {
	if kmsg.Key(binary.BigEndian.Uint16(frame[4:])) == kmsg.Produce {
		return len(frame), nil
	}
	return c.Conn.Write(frame)
}

// The interrupt comes after the last record was sent, while the command waits for acknowledgements.
func TestInterruptBoundsWaitForAcknowledgements(t *testing.T) {
	t.Parallel()
	for _, line := range []string{"produce t", "bench produce --topic t --records 3"} {
		t.Run(line, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				log := newLog(t)
				_, err := log.CreateTopic(t.Context(), "t", leat.TopicConfig{})
				require.NoError(t, err)
				addr, dial := leattest.ServeKafkaInMemory(t, log)
				var stderr bytes.Buffer
				a := newApp(strings.NewReader("a\n"), io.Discard, &stderr, func(string) string { return "" })
				a.client.dial = func(ctx context.Context, network, addr string) (net.Conn, error) {
					conn, err := dial(ctx, network, addr)
					return produceDropper{conn}, err
				}
				ctx, cancel := context.WithTimeout(t.Context(), time.Second)
				defer cancel()
				began := time.Now()
				status := a.run(ctx, append(strings.Fields(line), "--brokers", addr))
				require.NotEqual(t, exitOK, status)
				require.InDelta(t, (time.Second + defaultTimeout).Seconds(), time.Since(began).Seconds(), 0.5, stderr.String())
			})
		})
	}
}

func TestInterruptedProduceCountsRecords(t *testing.T) {
	t.Parallel()
	for name, tc := range map[string]struct {
		stdin, flags, want string
		drop               bool
	}{
		"acknowledged": {"a\nb\nc\n", "--rate 0.1", `interrupted; 1 records were stored`, false},
		"pending":      {"a\nb\n", "", `waiting for acknowledgements: .*; 0 records were stored; 2 pending records may or may not be stored`, true},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				addr, dial := leattest.ServeKafkaInMemory(t, newLog(t))
				var stderr bytes.Buffer
				a := newApp(strings.NewReader(tc.stdin), io.Discard, &stderr, func(string) string { return "" })
				a.client.dial = func(ctx context.Context, network, addr string) (net.Conn, error) {
					conn, err := dial(ctx, network, addr)
					if tc.drop {
						conn = produceDropper{conn}
					}
					return conn, err
				}
				ctx, cancel := context.WithCancel(t.Context())
				defer time.AfterFunc(time.Second, cancel).Stop()
				began := time.Now()
				require.Equal(t, exitFailed, a.run(ctx, strings.Fields("produce t --create --brokers "+addr+" "+tc.flags)))
				require.Less(t, time.Since(began), defaultTimeout+2*time.Second)
				require.Regexp(t, "^(warning: still waiting: .*\nhint: .*\n)?leat produce: "+tc.want, stderr.String())
			})
		})
	}
}

func TestProduceWithoutAcksPrintsNoOffsets(t *testing.T) {
	t.Parallel()
	in, _ := leatOn(t, leattest.ServeKafka(t, newLog(t)))
	require.Equal(t, "0\t-1\n0\t-1\n", in("a\nb\n", "produce", "t", "--create", "--acks", "0", "--offsets"))
}

func TestLateAcknowledgementIsNotPrinted(t *testing.T) {
	var stdout bytes.Buffer
	a := newApp(strings.NewReader(""), &stdout, io.Discard, func(string) string { return "" })
	p := production{report: a.printStored, bar: a.progress(-1, "records")}
	defer p.bar.end()
	require.NoError(t, p.done(&kgo.Record{Offset: 7}, 1, 1, nil))
	result, _ := p.end()
	require.NoError(t, p.done(&kgo.Record{Offset: 8}, 2, 2, nil))
	require.EqualValues(t, 1, result.Records)
	require.Equal(t, "0\t7\n", stdout.String())
}

// stalledProduce runs produce until it fails with want, and returns its stderr. On a slow machine a short
// --timeout can end it earlier, so the timeout grows.
func stalledProduce(t *testing.T, brokers, want, stdin string, args ...string) (stderr string) {
	t.Helper()
	for timeout := 500 * time.Millisecond; timeout < 20*time.Second; timeout *= 3 {
		ctx := testContext(t)
		r := leatIn(t, ctx, stdin, append([]string{"produce", "t", "--brokers", brokers, "--timeout", timeout.String()}, args...)...)
		require.NoError(t, ctx.Err(), "produce did not end by itself")
		require.NotZero(t, r.status)
		if stderr = r.stderr; strings.Contains(stderr, want) {
			break
		}
	}
	require.Contains(t, stderr, want)
	return stderr
}

func TestProduceTimeoutOnRetriableErrors(t *testing.T) {
	t.Parallel()
	inputs := map[string]string{"lines": "v\n", "json": `{"value":"v"}` + "\n"}
	// kgo retries each error differently, and retries the last two forever.
	for i, cause := range []*kerr.Error{kerr.KafkaStorageError, kerr.NotLeaderForPartition, kerr.NotEnoughReplicas, kerr.RequestTimedOut, kerr.NotEnoughReplicasAfterAppend} {
		t.Run(cause.Message, func(t *testing.T) {
			t.Parallel()
			c, brokers := fakeKafka(t, kfake.NumBrokers(1), kfake.SeedTopics(1, "t"))
			c.ControlKey(kmsg.Produce.Int16(), func(r kmsg.Request) (kmsg.Response, error, bool) {
				c.KeepControl()
				topic := r.(*kmsg.ProduceRequest).Topics[0]
				resp := r.ResponseKind().(*kmsg.ProduceResponse)
				p := kmsg.NewProduceResponseTopicPartition()
				p.ErrorCode = cause.Code
				resp.Topics = []kmsg.ProduceResponseTopic{{Topic: topic.Topic, TopicID: topic.TopicID, Partitions: []kmsg.ProduceResponseTopicPartition{p}}}
				return resp, nil, true
			})
			input := []string{"lines", "json"}[i%2]
			stalledProduce(t, brokers, "no record was acknowledged", inputs[input], "--input", input)
		})
	}
}

func TestProduceNamesFullDisk(t *testing.T) {
	t.Parallel()
	disk := faultdisk.New(1)
	disk.SetCapacity(32 << 20)
	l, err := leat.Open(t.Context(), seam.With(leat.Config{Dir: "/volume"}, seam.Machine{FS: disk.FS()}))
	require.NoError(t, err)
	_, err = l.CreateTopic(t.Context(), "t", leat.TopicConfig{})
	require.NoError(t, err)
	ln, err := net.Listen("tcp", "127.0.0.1:0")
	require.NoError(t, err)
	served := make(chan error, 1)
	go func() { served <- l.ServeKafka(t.Context(), ln) }()
	defer func() {
		require.NoError(t, l.Close())
		<-served
	}()
	disk.Occupy()
	require.Eventually(t, func() bool { return l.Metrics().Storage.DiskFull }, time.Minute, 10*time.Millisecond)

	require.Contains(t, stalledProduce(t, ln.Addr().String(), "disk full", "v\n"), "/volume")
}

// Ctrl-C also ends the writer of a pipe, and the end of the input can arrive before the signal.
func TestInterruptedProduceDropsAPartialLine(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := newLog(t)
		addr, dial := leattest.ServeKafkaInMemory(t, l)
		ctx, interrupt := context.WithCancel(t.Context())
		r, w := io.Pipe()
		go func() {
			_, _ = io.WriteString(w, "1000\n10")
			_ = w.Close()
			time.AfterFunc(time.Millisecond, interrupt)
		}()
		a := newApp(r, io.Discard, io.Discard, func(string) string { return "" })
		a.client.dial = dial
		require.Equal(t, exitFailed, a.run(ctx, []string{"produce", "t", "--create", "--brokers", addr}))
		require.Equal(t, []string{"1000"}, valuesIn(t, l))
	})
}
