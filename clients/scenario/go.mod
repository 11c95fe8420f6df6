module github.com/leatlog/leat/clients/scenario

go 1.27.0
