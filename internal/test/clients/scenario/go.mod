module github.com/leatlog/leat/internal/test/clients/scenario

go 1.27.0
