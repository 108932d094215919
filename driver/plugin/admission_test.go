package plugin

import (
	"encoding/json"
	"fmt"
	"strings"
	"testing"

	"github.com/joulecloud/joule/internal/taskconfig"
	"github.com/joulecloud/joule/internal/testkit"
)

// Admission refuses a config by taskconfig.Decode and Resolve, which must refuse nothing that the driver accepts.
func TestAdmissionJudgesAConfigAsTheDriverDoes(t *testing.T) {
	for works, configs := range map[bool][]string{
		true: {
			`"work_dir":"/w","shm_size":1024,"log_keep":"4M","image_pull_timeout":"1h30m","pids_limit":"10","init":"true"`,
			`"hostname":"DB_1.a","extra_hosts":["db:::1"],"network_mode":"task:db","devices":["/dev/null"],"entrypoint":"/e"`,
			`"volumes":["a:/b:ro"],"tmpfs":["/t:size=1m"],"volume_driver":"local","storage_opt":[{"size":"20G"}]`,
			`"mounts":[{"source":"a","target":"/a","volume_options":[{"driver_config":[{"name":"local"}]}]}]`,
			`"logging":[{"type":"journald","config":[{"tag":"a"}]}],"auth":[{"username":"a","password":"false","tls_verify":true}]`,
			`"pool":[{"active":256,"fence":"strict","ready_http":"http://[::1]:80/"}],"service":[{"port":65535,"protocol":"tcp"}]`,
			`"image":"","command":"false","init":false,"volumes":[],"work_dir":"","hostname":null`,
		},
		false: {
			`"image":""`, `"image":"","command":"a","volumes":["a:/b"]`, `"work_dir":"w"`, `"shm_size":"much"`, `"log_keep":"all"`,
			`"image_pull_timeout":"5"`, `"pids_limit":-1`, `"disk_limit":-1`, `"memory_hard_limit":-1`, `"hostname":"a b"`, `"extra_hosts":["db:host-gateway"]`,
			`"network_mode":"mynet"`, `"devices":["/dev/kvm"]`, `"devices":[{"host_path":"/dev/fuse"}]`, `"volumes":["/data"]`, `"volumes":["a:b"]`,
			`"tmpfs":["t"]`, `"volume_driver":"pxd"`, `"storage_opt":[{"base":"1G"}]`, `"mount":[{"type":"npipe","target":"/a"}]`,
			`"mounts":[{"type":"bind","source":"a","target":"a"}]`, `"logging":[{"type":"fluentd"}]`, `"logging":[{"driver":"gelf"}]`,
			`"mount":[{"source":"a","target":"/a","volume_options":[{"driver_config":[{"options":[{"o":"bind"}]}]}]}]`,
			`"auth":[{"username":"a"}]`, `"auth":[{"tls_verify":false}]`, `"pool":[{"active":257}]`, `"pool":[{"fence":"strict"}]`,
			`"pool":[{"active":1,"ready_http":"http://example.com/"}]`, `"service":[{"port":80}]`,
			`"pool":[{"active":1}],"service":[{"port":65536}]`, `"pool":[{"active":1}],"service":[{"private":true}]`,
		},
	} {
		for _, fields := range configs {
			config := map[string]any{"image": "app:1"}
			testkit.NoError(t, json.Unmarshal([]byte("{"+fields+"}"), &config))
			var text strings.Builder
			for name, value := range config {
				fmt.Fprintf(&text, "%s = %s\n", name, testkit.Must(json.Marshal(value)))
			}
			cfg, _ := parsed(t, text.String())
			_, onHost := startRequest(cfg)
			decoded, _, atAdmission := taskconfig.Decode(config)
			if atAdmission == nil {
				_, atAdmission = decoded.Resolve(placementOf(cfg))
			}
			if (onHost == nil) != works || (atAdmission == nil) != works {
				t.Errorf("%s: the driver says %v, and admission %v", fields, onHost, atAdmission)
			}
		}
	}
}
