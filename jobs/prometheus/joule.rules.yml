# Alarms for Joule's settlement servers, which Prometheus must scrape as the job "joule",
# and for a cashier, as the job "joule-cashier".
# docs/guides/operator/monitoring.md has the setup.
groups:
  - name: joule-servers
    rules:
      - alert: JouleServerDown
        expr: up{job="joule"} == 0 or absent(up{job="joule"})
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "Prometheus can't read a server's metrics."
          action: "Start the server, or read in its log why it stopped. If it runs, check Prometheus's token."

      - alert: JouleNoLeader
        expr: max by (job) (joule_raft_leader) == 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "The servers have no leader, so nothing is recorded and no new task starts."
          action: "Start the servers that `joule operator raft peers` shows as missing. If a majority is permanently lost, see `joule operator raft recover --help`."

      - alert: JouleServerUnhealthy
        expr: min by (job, peer) (joule_cluster_peer_healthy) == 0
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "A server is unreachable, lags, or has a different ledger."
          action: "`joule operator raft peers` says which. Start it, check its disk and network, or replace it."

      - alert: JouleCertificateEnds
        expr: (joule_certificate_expiry_timestamp_seconds or joule_gateway_certificate_expiry_timestamp_seconds) - time() < 14 * 86400
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "A certificate expires within 14 days."
          action: "Renew the certificate that the label `file` names; for the servers, run `joule operator certs renew`. Nothing has to restart, but hosts fetch the `nomad_clients` certificates with `joule join`."

      - alert: JouleDiskLow
        expr: (joule_disk_free_bytes - joule_disk_next_backup_bytes or joule_disk_free_bytes) < clamp(joule_disk_size_bytes / 10, 2 ^ 30, 20 * 2 ^ 30)
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "A server's disk has less than 10 % free (at least 1 GiB, at most 20), apart from what its next backup needs."
          action: "Enlarge the disk of `data_dir`. Delete nothing in it."

      - alert: JouleDiskFills
        expr: joule_disk_left_seconds < 14 * 86400
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: "A server's disk will be full within 14 days."
          action: "Enlarge the disk of `data_dir`, one server after the other."

      - alert: JouleNoBackups
        expr: count by (job) (joule_server_info) unless on (job) joule_backup_last_timestamp_seconds
        for: 6h
        labels: {severity: warning}
        annotations:
          summary: "No server has a scheduled backup."
          action: "Run `joule server protect` on each server, or add a `backup` block to its `server.hcl`."

      - alert: JouleHistoryFails
        expr: joule_history_failing == 1
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "A server can't compress old history, move it to the archive, or find it there."
          action: "`joule status` on that server shows the error. Check the `history` block, and its directory or bucket."

      - alert: JouleBackupFails
        expr: joule_backup_failing == 1
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "A server's scheduled backup fails."
          action: "`joule status` on that server shows the error. Meanwhile, run `joule operator snapshot save FILE`."

      - alert: JouleBackupOld
        expr: time() - joule_backup_last_timestamp_seconds > 2 * joule_backup_interval_seconds
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "A server's newest good backup is older than two intervals."
          action: "Run `joule operator snapshot save FILE` now, then read that server's log."

  - name: joule-work
    rules:
      - alert: JouleNomadUnreachable
        expr: joule_nomad_error{why="unreachable"} == 1
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "A server can't reach Nomad, so no new task starts through it."
          action: "Check `nomad server members`. `joule status` on that server shows the error."

      - alert: JouleNomadRefusesToken
        expr: joule_nomad_error{why="forbidden"} == 1
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "Nomad refuses a server's token, so no new task starts through it."
          action: "Put a valid token with the servers' policy into `nomad_token_file`. Nothing has to restart."

      - alert: JouleProbeFails
        expr: joule_probe_failing == 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "Nomad schedules no job, requests don't get through a gateway, no host takes work, or the bucket for volumes fails."
          action: "The label `probe` says which. `joule status` on that server shows the error."

      - alert: JouleNoGateway
        expr: min by (job) (joule_server_unreachable_services) > 0
        for: 30s
        labels: {severity: critical}
        annotations:
          summary: "No gateway is connected, so users reach no service."
          action: "Start the gateway, or read in `journalctl -u joule-gateway` why it can't connect."
      - alert: JouleStartsStalled
        expr: min by (job) (joule_nomad_starts_stalled) == 1
        labels: {severity: critical}
        annotations:
          summary: "No task starts: hosts ignore new tasks, refuse work, or fail every start."
          action: "`joule status` names the hosts or the error. Run `joule doctor` on one of the hosts."
      - alert: JouleLeasesRefused
        expr: sum by (job, why) (increase(joule_server_leases_refused_total{why=~"unavailable|not_leader|overloaded|no_rate|no_allocation|wrong_node|not_found"}[30m])) > 5
        labels: {severity: warning}
        annotations:
          summary: "Tasks are refused for a reason that customers and suppliers can't fix."
          action: "Run `joule status`. If `why` is `not_found`, a namespace has no customer. If it is `no_allocation` or `wrong_node`, check that servers and hosts use the same Nomad."

      - alert: JouleHostsSilent
        expr: min by (job) (joule_server_silent_hosts / joule_ledger_hosts) > 0.2
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "More than a fifth of the hosts are offline."
          action: "Check the servers' network and certificate, then `joule host list`. Retire the hosts that are permanently gone."

      - alert: JouleWorkUnplaced
        expr: max by (job) (joule_nomad_unplaced_allocations) > 0
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: "Tasks find no host."
          action: "`joule capacity` shows what is missing. Ask suppliers for it, or tell the customer."

  - name: joule-money
    rules:
      - alert: JouleBooksUnbalanced
        expr: joule_ledger_balance_sum != 0
        labels: {severity: critical}
        annotations:
          summary: "A server's balances don't sum to zero."
          action: "Pay nothing out. Copy its `data_dir` and run `joule audit DIR` on the copy."

      - alert: JouleConversionPaused
        expr: max by (job, why) (joule_ledger_conversion_paused) == 1
        for: 10m
        labels: {severity: critical}
        annotations:
          summary: "The exchange rate is stale or doubtful, so payments to suppliers are delayed."
          action: "Compare `joule rate list` with the market. Fix the price feeds, or use `joule rate override` or `joule rate set`."

      - alert: JouleTreasuryShort
        expr: max by (job) (joule_ledger_accrued_usd > joule_ledger_treasury_joule * joule_ledger_rate_usd_per_joule)
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "The treasury has too little JOULE for what suppliers have earned."
          action: "Run `joule mint AMOUNT --ref REFERENCE`. Pending earnings are then paid automatically."

      - alert: JouleTreasuryLow
        expr: min by (job) (joule_ledger_treasury_joule * joule_ledger_rate_usd_per_joule < 24 * joule_ledger_exposure_usd)
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "The treasury's JOULE may run out within a day."
          action: "Run `joule mint AMOUNT --ref REFERENCE`."

      - alert: JouleWithdrawalWaits
        expr: time() - max by (job) (joule_ledger_oldest_withdrawal_timestamp_seconds) > 86400
        labels: {severity: warning}
        annotations:
          summary: "A withdrawal has waited for more than a day."
          action: "`joule withdraw list --open` shows who has claimed it. If nobody has, claim it, pay it, then run `joule withdraw confirm`."

      - alert: JouleOrderWaits
        expr: max by (job) (joule_ledger_waiting{what="orders"}) > 0
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: "An admin command waits for approval."
          action: "Another operator decides with `joule approve`."

      - alert: JouleFineAppealed
        expr: max by (job) (joule_ledger_waiting{what="appeals"}) > 0
        labels: {severity: warning}
        annotations:
          summary: "A supplier has appealed a fine."
          action: "Look at `joule fine list --open`. The fine becomes final unless you run `joule fine void`."

  - name: joule-cashier
    rules:
      - alert: JouleCashierDown
        expr: up{job="joule-cashier"} == 0
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "Prometheus can't read the cashier's metrics. While it is down, no payment is recorded or made."
          action: "Read `journalctl -u joule-cashier`, and start it. It catches up automatically."

      - alert: JouleCashierTrouble
        expr: joule_cashier_trouble == 1
        for: 15m
        labels: {severity: critical}
        annotations:
          summary: "The cashier can't reach a provider or the servers, or can't pay."
          action: "`joule cashier status` shows the error. It keeps trying, so pay nothing by hand."

      - alert: JouleCashierHolds
        expr: joule_cashier_held > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "A payment, or a discrepancy between provider and ledger, needs a decision."
          action: "`joule cashier status` says why. Decide with `joule cashier assign`, `retry`, `confirm`, `fail` or `dismiss`."

      - alert: JouleCashierSlow
        expr: joule_cashier_oldest_seconds > 4 * 86400 or joule_cashier_oldest_seconds{provider=~"stripe|chain"} > 6 * 3600
        labels: {severity: warning}
        annotations:
          summary: "A payment hasn't moved for 4 days, or with cards and coins for 6 hours."
          action: "`joule cashier status` says what it waits for. For the bank, send the files in `outbox` and import the statements."

      - alert: JouleCashierCertificateEnds
        expr: joule_cashier_certificate_expiry_timestamp_seconds - time() < 14 * 86400
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The certificate of the cashier's page and webhook expires within 14 days."
          action: "Replace its `cert_file` and `key_file`. Nothing has to restart."
