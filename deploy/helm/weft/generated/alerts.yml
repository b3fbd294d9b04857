# Prometheus alert rules for weft. docs/guide/monitoring.md describes their setup.
#
# - The labels "cluster" and "job" identify a cluster, so every aggregation and join keeps both.
# - "description" gives the condition in words. It and "runbook" go into docs/reference/alerts.md.
# - A fault that many nodes observe is one alert for the cluster.
# - Only the leader reports services and nodes. last_over_time() bridges a change of the leader,
#   which would otherwise resolve those alerts and fire them again.
groups:
  # A lost node fires only one of WeftNodeDown, WeftNodeWithoutSession and WeftAgentDown.
  - name: weft-nodes
    rules:
      # "up" of the agents, in any job, also in one that has other targets. A target is an agent once
      # it has answered as one. Before that, only its labels can tell.
      - record: weft:agent_up
        expr: |
          up and on (cluster, job, instance) (weft_build_info or last_over_time(weft:agent_up[1d]))
          or up{app_kubernetes_io_name="weft"}
          or up{job=~"weft.*"}

      # A held node counts, so that the alerts do not wait for the end of an outage's grace.
      - record: weft:node_down
        expr: |
          max by (cluster, job, node, hostname, availability) (
            last_over_time(weft_cluster_node_down[1m]) or last_over_time(weft_cluster_node_absent{reason="held"}[1m])
          ) == 1

      - alert: WeftNodeDown
        expr: weft:node_down{availability!="drain"} unless on (cluster, job, node) weft_node_info
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: Node {{ $labels.hostname }} is down, and its agent does not answer.
          description: A node that is not drained is down, or is held during an outage's grace, and its agent does not answer.
          runbook: Check the host and "journalctl -u weft". Drain a node before maintenance.

      - alert: WeftAgentDown
        expr: |
          weft:agent_up == 0
          unless on (cluster, job, instance)
          (last_over_time(weft_node_info[1d]) and on (cluster, job, node) weft:node_down)
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: Prometheus cannot scrape the agent at {{ $labels.instance }}.
          description: An agent cannot be scraped, and no leader reports its node as down.
          runbook: Check "systemctl status weft" or the agent's pod, --metrics-addr and the firewall. Remove retired targets.

      - alert: WeftNodeWithoutSession
        expr: weft_session_connected == 0 and on (cluster, job) last_over_time(weft_manager_leading[1m]) == 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: The agent at {{ $labels.instance }} runs, but has no session with the leader.
          description: An agent has no session with the leader, although a manager leads.
          runbook: Run "weft status" on the host for the reason. Check port 2377 of the managers.

      - alert: WeftNodeSick
        expr: |
          max by (cluster, job, node, hostname, condition) (
            last_over_time(weft_cluster_node_sick{availability!="drain"}[1m])
          ) == 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: Node {{ $labels.hostname }} has the condition {{ $labels.condition }}, so new tasks avoid it.
          description: The engine, disk or clock of a node that is not drained has a fault.
          runbook: Run "weft node ls" for the reason and the remedy.

      - alert: WeftAgentRestarting
        expr: changes(process_start_time_seconds[15m]) > 3 and on (cluster, job, instance) weft:agent_up
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: The agent at {{ $labels.instance }} restarts repeatedly.
          description: An agent has restarted more than three times in 15 minutes.
          runbook: Read "journalctl -u weft" for the reason of the exits.

      - alert: WeftAgentStarved
        expr: max by (cluster, job, instance) (rate(weft_thread_wait_seconds_total[5m])) > 0.2
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: The agent at {{ $labels.instance }} waits for a core, which delays new connections and names.
          description: A thread of an agent waits for a core for more than a fifth of the time.
          runbook: Run "weft doctor". If the host grants priority, find the flood with "weft flows", or add cores.

      - alert: WeftNotScraped
        expr: absent(weft:agent_up)
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: Prometheus has no weft targets, so most alerts cannot fire.
          description: No target of Prometheus is an agent.
          runbook: Add the agents to a job. Check --metrics-addr, or the chart's value metrics.enabled.

      - alert: WeftNoLeader
        expr: count by (cluster, job) (weft:agent_up) unless on (cluster, job) weft_manager_leading == 1
        for: 3m
        labels: {severity: critical}
        annotations:
          summary: The cluster has no leader, so failed tasks are not replaced.
          description: No manager leads, so the alerts for services are silent too.
          runbook: Run "weft store status" on the managers. Start or unlock managers until they have a quorum.

  - name: weft-managers
    rules:
      - alert: WeftSeveralLeaders
        expr: sum by (cluster, job) (weft_manager_leading) > 1
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "{{ $value }} managers lead. A recovery has split the cluster, or two clusters share their labels."
          description: More than one manager leads. Both sides of a recovery run, or two clusters share their labels.
          runbook: Connect the two sides of the recovery, or give each cluster its own label "cluster".

      - alert: WeftQuorumAtRisk
        expr: |
          max by (cluster, job) (
            last_over_time(weft_cluster_managers_reachable[1m])
            < last_over_time(weft_cluster_managers[1m])
            <= last_over_time(weft_cluster_managers_required[1m])
          )
        for: 10m
        labels: {severity: critical}
        annotations:
          summary: A manager is lost, and the next loss stops all changes of the cluster.
          description: A manager is unreachable, and the quorum allows no further loss.
          runbook: Find the manager with "weft node ls". Repair or replace it before any other maintenance.

      - alert: WeftManagerUnavailable
        expr: |
          max by (cluster, job, instance) (weft_manager_state{state=~"starting|waiting|locked"}) == 1
          and on (cluster, job, instance) weft_session_connected == 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: The manager at {{ $labels.instance }} is locked or lacks the cluster store, and cannot take over.
          description: A manager is locked or lacks the cluster store, although it has a session with the leader.
          runbook: Run "weft status" on the host for the reason. A locked manager needs "weft unlock".

      - alert: WeftStoreWritesFailing
        expr: sum by (cluster, job) (increase(weft_store_write_failures_total[5m])) > 0
        for: 10m
        labels: {severity: critical}
        annotations:
          summary: Writes to the cluster store keep failing.
          description: A write to the cluster store fails at least every 5 minutes.
          runbook: Read the leader's log. Check the disks of the managers, and etcd.

      # A manager without the cluster store cannot write backups either, but fires another alert.
      - alert: WeftBackupOverdue
        expr: |
          weft_store_backup_overdue == 1
          and weft_session_connected == 1
          unless on (cluster, job, instance) weft_manager_state{state=~"starting|waiting|locked"} == 1
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: The manager at {{ $labels.instance }} cannot write its automatic backup.
          description: A manager's automatic backup is overdue, because it cannot be written.
          runbook: Search the manager's log for "cannot back up". Check manager/backups in the state directory.

  - name: weft-services
    rules:
      - record: weft:service_tasks_running
        expr: max by (cluster, job, service) (last_over_time(weft_service_tasks_running[1m]))

      - record: weft:service_tasks_desired
        expr: max by (cluster, job, service) (last_over_time(weft_service_tasks_desired[1m]))

      - alert: WeftServiceDown
        expr: weft:service_tasks_running == 0 and weft:service_tasks_desired > 0
        for: 3m
        labels: {severity: critical}
        annotations:
          summary: Service {{ $labels.service }} has no running task, and thus no backend.
          description: A service that should have tasks has no running task and no ready pod.
          runbook: Run "weft service ps --no-trunc {{ $labels.service }}", or see why its pods are not ready. Roll back a bad update.

      # A service desires only the containers that exist, and the leader removes a discovered service
      # five minutes after the last. An alert that has fired by then stays for the rest of the hour.
      - alert: WeftServiceContainersGone
        expr: |
          max by (cluster, job, service) (max_over_time(weft_service_containers[1h]))
          and on (cluster, job, service)
          (weft:service_tasks_desired or ALERTS{alertname="WeftServiceContainersGone", alertstate="firing"})
          unless weft:service_tasks_desired > 0
        for: 3m
        labels: {severity: warning}
        annotations:
          summary: All pods or containers of service {{ $labels.service }} are gone, so it has no backend.
          description: A service has lost all its pods or discovered containers within the last hour, and has no tasks.
          runbook: Check the Deployment or job. If you removed it on purpose, silence this alert, which ends within an hour.

      # An update lacks replicas all the time, so only an update without progress counts.
      - alert: WeftServiceDegraded
        expr: |
          0 < weft:service_tasks_running < weft:service_tasks_desired
          unless on (cluster, job, service) changes(weft_service_tasks_updated[10m]) > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: Service {{ $labels.service }} runs fewer tasks than desired.
          description: A service runs some tasks but fewer than desired, and no update has progressed for 10 minutes.
          runbook: Run "weft service ps --no-trunc {{ $labels.service }}" to see why tasks are pending.

      # The window is shorter than "for", so a single burst of failures does not fire.
      - alert: WeftTasksFailing
        expr: sum by (cluster, job, service) (increase(weft_service_task_failures_total[10m])) > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: Tasks of service {{ $labels.service }} keep failing.
          description: A task of a service fails at least every 10 minutes.
          runbook: Run "weft service ps --no-trunc {{ $labels.service }}" and "weft service logs {{ $labels.service }}".

      - alert: WeftAddressPoolNearlyFull
        expr: max by (cluster, job, network) (weft_pool_addresses_used / weft_pool_addresses) > 0.9
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: Network {{ $labels.network }} uses {{ $value | humanizePercentage }} of its addresses.
          description: A network uses more than 90% of its addresses.
          runbook: Remove unused services, or move services to a network with a larger subnet.

  - name: weft-http
    rules:
      # The window is shorter than "for", so a single burst of errors does not fire.
      - alert: WeftHttpErrors
        expr: |
          (sum by (cluster, job, service, route) (rate(weft_http_requests_total{class="5xx"}[5m])) > 1 / 60)
          / sum by (cluster, job, service, route) (rate(weft_http_requests_total[5m]))
          > 0.05
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: The route {{ $labels.route }} answers {{ $value | humanizePercentage }} of its requests with a 5xx.
          description: More than 5% of a route's requests get a 5xx, and more than one request per minute does.
          runbook: Run "weft doctor", "weft service ps {{ $labels.service }}" and "weft service logs {{ $labels.service }}".

      - alert: WeftHttpOrdersFailing
        expr: max by (cluster, job, host) (last_over_time(weft_http_certificate_failures[5m])) >= 3
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: The last {{ $value }} orders of a certificate for {{ $labels.host }} have failed.
          description: At least three orders of a host's certificate have failed in a row.
          runbook: Run "weft http ls" for the error and its remedy.

      - record: weft:http_certificate_expiry_seconds
        expr: max by (cluster, job, host) (last_over_time(weft_http_certificate_expiry_seconds[5m]))

      # Lifetimes range from six days to a year. Both cases lie well after the time of a renewal.
      - alert: WeftHttpCertificateExpiring
        expr: |
          0 < weft:http_certificate_expiry_seconds - time() < 86400
          or 0 < (weft:http_certificate_expiry_seconds == weft:http_certificate_expiry_seconds offset 14d) - time() < 7 * 86400
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: The certificate of {{ $labels.host }} has {{ $value | humanizeDuration }} left.
          description: A host's certificate has less than a day left, or less than a week if Prometheus has known it for two weeks.
          runbook: Run "weft http ls". Follow the remedy of a failed order, or replace your own certificate.

      - alert: WeftHttpCertificateExpired
        expr: weft:http_certificate_expiry_seconds <= time()
        labels: {severity: critical}
        annotations:
          summary: The certificate of {{ $labels.host }} has expired, so clients refuse the site.
          description: A host's certificate has expired.
          runbook: Run "weft http ls". Follow the remedy of a failed order, or replace your own certificate.

  - name: weft-network
    rules:
      # A path that never answered has no round-trip time and reports no loss. Kernel VTEPs never
      # answer, and have no weft_node_info. An idle path has few probes, so its loss may be old.
      - alert: WeftPeerLoss
        expr: |
          count by (cluster, job) (
            (weft_peer_probe_loss_ratio > 0.2 and rate(weft_peer_tx_datagrams_total[5m]) > 0)
            or
            ((weft_peer_path_mtu_bytes unless weft_peer_rtt_seconds) and on (cluster, job, node) weft_node_info)
          )
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: More than 20% of the probes are lost on {{ $value }} of the paths between nodes.
          description: A path between nodes that carries traffic loses more than 20% of its probes, or a path has never answered.
          runbook: Find the paths under "Peers" in the dashboard. Check the links, and the data path port in firewalls.

      # The second comparison excludes an underlay whose interfaces have the low MTU, such as a VPN.
      - alert: WeftPathMtuLow
        expr: |
          count by (cluster, job) (
            weft_peer_path_mtu_bytes < 1400 < on (cluster, job, instance) group_left weft_overlay_mtu_bytes
          )
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: The MTU is below 1400 bytes on {{ $value }} of the paths between nodes.
          description: A path's MTU is below 1400 bytes, while the tasks' MTU is above that.
          runbook: Find the paths under "Peers" in the dashboard. Correct the MTU of the links or of the hosts.

      # Applications cause the excluded drops in a healthy cluster. Overflows have their own alert.
      - alert: WeftPacketDrops
        expr: |
          sum by (cluster, job, reason) (
            rate(weft_drops_total{reason!~"multicast|(arp|nd)-unknown|unsupported-.*|no-(route|backend|flow|members)|backend-gone|stale-syn|table-full|overflow-.*"}[5m])
          ) > 1
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: The cluster drops {{ $value | humanize }} packets per second as {{ $labels.reason }}.
          description: The cluster drops more than one packet per second for one reason that does not occur in a healthy cluster.
          runbook: Find the node under "Traffic" in the dashboard, and the reason in docs/reference/metrics.md.

      # One burst is enough. A restarted agent can resume with a lower count, which increase() would
      # take for new drops.
      - alert: WeftQueueOverflow
        expr: delta(weft_drops_total{reason=~"overflow-.*"}[10m]) > 100
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: A queue in front of the agent on {{ $labels.instance }} has dropped packets as {{ $labels.reason }}.
          description: A queue in front of an agent has dropped more than 100 packets in 10 minutes.
          runbook: Look for a flood, a pause of the agent or a lack of CPU time. docs/reference/metrics.md names the queue.

      # Rules for published ports are meant to refuse outside clients.
      - alert: WeftTrafficRefused
        expr: |
          sum by (cluster, job, source, destination) (
            rate(weft_pair_flows_total{verdict="refused", source!="(outside)"}[5m])
          ) > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: The cluster keeps refusing flows from {{ $labels.source }} to {{ $labels.destination }}.
          description: A flow between the same source and destination inside the cluster is refused at least every 5 minutes.
          runbook: See the reason with "weft flows --refused". Change the rule or the client.

      - alert: WeftFlowTableFull
        expr: >-
          rate(weft_flow_evictions_total[5m]) > 1
          or ignoring (reason) rate(weft_drops_total{reason="table-full"}[5m]) > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: The connection table at {{ $labels.instance }} is full, and evicts or refuses flows.
          description: A node evicts more than one flow per second, or new flows find no room in its connection table.
          runbook: Find the source with "weft flows". Raise max-connections, or spread clients over more nodes.

      - alert: WeftFastPathFull
        expr: rate(weft_fast_path_full_total[5m]) > 1
        for: 30m
        labels: {severity: warning}
        annotations:
          summary: The fast path at {{ $labels.instance }} is full, so flows take the slower userspace path.
          description: More than one flow per second finds no free entry in a node's fast path.
          runbook: Spread the tasks and clients over more nodes, or raise --packet-threads.

      - alert: WeftDnsUpstreamFailing
        expr: |
          count by (cluster, job) (
            sum by (cluster, job, instance) (rate(weft_dns_upstream_faults_total[5m]))
            / sum by (cluster, job, instance) (rate(weft_dns_upstream_queries_total[5m]) > 0)
            > 0.5
          )
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: Most upstream DNS queries fail on {{ $value }} of the nodes.
          description: More than half of a node's upstream DNS queries fail.
          runbook: Find the nodes under "DNS" in the dashboard. Check their resolvers, or --dns-upstream.

  - name: weft-hosts
    rules:
      - alert: WeftPortConflict
        expr: count by (cluster, job) (weft_published_port_conflicts > 0 or weft_dns_taken_addresses > 0)
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: Another process holds a published port or the DNS port on {{ $value }} of the nodes.
          description: Another program holds a published port or a DNS address of weft.
          runbook: Find the nodes under "Services" in the dashboard. "weft status" there names the port.

      - alert: WeftHostRepairsRepeat
        expr: |
          sum by (cluster, job, instance) (increase(weft_host_repairs_total[10m])) > 0
          or sum by (cluster, job, instance) (weft_host_repairs_failing) > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: The agent at {{ $labels.instance }} keeps repairing the host's network configuration.
          description: An agent repairs the host's network configuration at least every 10 minutes, or a repair fails.
          runbook: Read the log and "weft status". Stop the program that flushes nftables or resets routes.

      - alert: WeftCertificateExpiring
        expr: weft_certificate_expiry_seconds - time() and weft_certificate_renewal_deadline_seconds < time()
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: The certificate at {{ $labels.instance }} was not renewed, and has {{ $value | humanizeDuration }} left.
          description: A node's certificate has passed the deadline for its renewal.
          runbook: Search the log for "certificate cannot be renewed". Check the clock. After the expiry, run "weft join".

      - alert: WeftDiskNearlyFull
        expr: weft_directory_available_bytes < 2 * 1024^3 < 0.1 * weft_directory_size_bytes
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: The {{ $labels.directory }} directory at {{ $labels.instance }} has {{ $value | humanize1024 }}B left.
          description: A directory of the agent or the engine is read-only, or has less than 10% and less than 2 GiB free.
          runbook: Free space, or make the file system writable again.

  - name: weft-orchestrators
    rules:
      - alert: WeftPodsNotAttached
        expr: weft_cni_missing_attachments > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} of the pods at {{ $labels.instance }} ask for weft, but lack their interface."
          description: A running pod asks for weft, and the agent cannot give it its interface.
          runbook: Run "weft status" there for the pods and the reason. Remove the cause, or delete the pods.

      - alert: WeftOrchestratorLost
        expr: count by (cluster, job, orchestrator) (weft_orchestrator_connected == 0)
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} of the agents cannot follow {{ $labels.orchestrator }}, so they miss changes of readiness."
          description: An agent cannot follow Kubernetes or Nomad, and keeps the readiness that it last knew.
          runbook: Find the nodes by weft_orchestrator_connected, and run "weft status" there. Check the orchestrator's API, and the agents' rights.
