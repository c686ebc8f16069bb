/**
 * The catalogue of problems, sorted by code. Scripts and alerts depend on the codes, so they must never change. The code
 * that detects a problem supplies its message and hint. problem-kind.ts explains the entries, and problem.ts the
 * upper-case placeholders.
 */
import { error, info, type ProblemKind, warning } from './problem-kind.ts'

export const PROBLEMS = {
  'CODE.NAME': warning('The machine NAME reports the problem CODE before the cluster has formed.'),

  'KIND.bad-argument': error('k3s or k0s rejects one of its settings.'),
  'KIND.ca-mismatch': error(
    'A server’s certificate authority differs from the one recorded for the cluster.',
  ),
  'KIND.certificates': warning(
    'The certificates of k3s or k0s on this machine expire soon, or have expired.',
  ),
  'KIND.clock': error('A certificate is not valid according to this machine’s clock.'),
  'KIND.clock-past': error(
    'The clock is so far behind that new certificates would expire once it is corrected.',
  ),
  'KIND.duplicate-name': error('The datastore already has a member with this machine’s name.'),
  'KIND.file-aside': info(
    'muster replaced text that it had not written in a file for k3s or k0s, and kept a copy.',
  ),
  'KIND.former-address': error(
    'k3s or k0s exits because the cluster has a different IP address for this node.',
  ),
  'KIND.hook-failed': error('A command in `muster.distribution.hooks` failed.'),
  'KIND.interface-missing': error('The network interface or the address that k3s or k0s needs is missing.'),
  'KIND.keeps-failing': error('k3s or k0s keeps exiting, for a reason that muster does not recognise.', {
    traits: ['binary-fails'],
  }),
  'KIND.learner-waits': error('This server is waiting for another server to finish joining the datastore.'),
  'KIND.never-began': error('The datastore on this machine lacks its bootstrap data.'),
  'KIND.newer-files': error(
    'k3s or k0s does not start, because its local files are newer than the datastore’s.',
  ),
  'KIND.no-address': error(
    'A kubeconfig was requested for a type of address that the cluster does not have.',
  ),
  'KIND.no-agent-secret': error('This machine has not received the agent token yet.'),
  'KIND.no-artefact': error('There is no download of k3s or k0s for this machine’s architecture.'),
  'KIND.no-authority': error('This machine has not received the cluster’s CA certificate yet.'),
  'KIND.no-binary': error('k3s or k0s is not installed on this machine.', { traits: ['binary-fails'] }),
  'KIND.no-cgroups': error('The kernel lacks the cgroups that Kubernetes needs.'),
  'KIND.no-endpoint': error('This machine’s configuration lacks the endpoint of the external datastore.'),
  'KIND.no-program': error('The k3s or k0s file is not an executable.'),
  'KIND.no-server': error('There is no server to connect to yet.'),
  'KIND.node-deleted': warning(
    'This machine’s Node was deleted, and muster cannot safely register it again.',
  ),
  'KIND.node-password': error('Another machine is registered in Kubernetes under this machine’s name.'),
  'KIND.not-a-server': error('A kubeconfig was requested on a machine that is not a server.'),
  'KIND.not-fetched': error('A file that k3s or k0s needs, such as its binary, could not be downloaded.'),
  'KIND.not-invited': error('The join tokens for other machines could not be created.'),
  'KIND.not-ready': warning('k3s or k0s runs on this machine, but is not ready.'),
  'KIND.not-serving-yet': error('A kubeconfig was requested on a server that has no credentials yet.'),
  'KIND.old-release': error('This version of k3s or k0s lacks a feature that muster needs.'),
  'KIND.other-settings': error(
    'k3s or k0s does not start, because its settings differ from the other servers’.',
  ),
  'KIND.port-taken': error('Another program is using a port that k3s or k0s needs.'),
  'KIND.range-overlap': error('The address range of pods or services overlaps another network.', {
    traits: ['blocks-bootstrap'],
  }),
  'KIND.reserved-argument': error('A setting on this machine sets a flag that only muster may set.', {
    traits: ['blocks-bootstrap'],
  }),
  'KIND.reset-failed': error('The datastore could not be rebuilt from its data or from a backup.'),
  'KIND.server-unreachable': error('k3s or k0s on this machine cannot reach any server.', {
    traits: ['network-symptom'],
  }),
  'KIND.service-manager': error('A service manager command for k3s or k0s failed.'),
  'KIND.snapshot-failed': error('A snapshot of the datastore could not be saved.'),
  'KIND.snapshot-missing': error('The snapshot needed to restore the datastore is not on this machine.'),
  'KIND.token-mismatch': error('The datastore on this machine was created with another server token.'),
  'KIND.token-not-rotated': error('The token of k3s or k0s could not be rotated.'),
  'KIND.token-refused': error('The servers refuse the token of this machine’s k3s or k0s.'),
  'KIND.unknown-flag': error('k3s or k0s does not know a flag in its settings.'),
  'KIND.unreadable-config': error('A configuration file of k3s or k0s is unreadable.', {
    traits: ['blocks-bootstrap'],
  }),
  'KIND.unusable-binary': error('The k3s or k0s binary does not report its version.', {
    traits: ['binary-fails'],
  }),
  'KIND.webhook': error('An admission webhook keeps k3s from starting.'),
  'KIND.wrong-architecture': error('The k3s or k0s binary is not built for this machine’s architecture.'),
  'KIND.wrong-checksum': error('A k3s or k0s file does not match the configured checksum.'),
  'KIND.wrong-version': error('The k3s or k0s binary is not the version that this machine must run.'),

  'act.ghost': warning(
    'An unreachable machine holds the disruption lock or blocks a rollout, so other changes wait.',
    { scope: 'cluster' },
  ),
  'act.long': warning('A machine has held the disruption lock for a long time, which blocks other changes.', {
    scope: 'cluster',
  }),
  'act.no-reboot': warning('A command that should have rebooted its machine exited without a reboot.', {
    traits: ['stops-machine'],
  }),

  'address.contested': error('Another machine uses the shared address while a server holds it.'),
  'address.dhcp': info('The shared address appears to be inside a DHCP server’s address pool.'),
  'address.no-network': warning('This server is not in the subnet of the shared address.'),
  'address.not-set': error('The shared address cannot be set or removed on this machine.'),
  'address.own': error('The shared address is this machine’s own address.'),
  'address.taken': error('Another machine already uses the shared address, so no server takes it.'),

  'app.cronjob-failing.NAME': warning('The last run of the CronJob NAME has failed, or its pod cannot run.', {
    scope: 'shared',
    alert: 'always',
    traits: ['private-name'],
  }),
  'app.history-trimmed': warning('muster deleted old app versions and their uploaded images to free space.'),
  'app.job-failed.NAME': warning('The Job NAME has failed.', {
    scope: 'shared',
    alert: 'always',
    traits: ['private-name'],
  }),
  'app.no-image.NAME': warning(
    'This machine cannot get or import an image of `muster app apply --image` for the app NAME.',
  ),
  'app.not-ready.NAME': warning('The app NAME has not been ready for at least five minutes.', {
    scope: 'shared',
    traits: ['private-name'],
  }),
  'app.refused.NAME': error(
    'Kubernetes refuses the manifest NAME, or has not applied it within ten minutes.',
    { scope: 'shared' },
  ),

  'backup.before-change': error(
    'An upgrade or token rotation does not start, because the datastore could not be backed up.',
  ),
  'backup.drill': info(
    'This machine is part of a recovery drill, so it sends no alerts and writes no off-site backups.',
  ),
  'backup.earlier-cluster': info(
    'The backup folder or bucket has backups of an earlier cluster, which this new cluster can recover.',
  ),
  'backup.not-copied.NAME': warning('Backups cannot be copied to the destination NAME.', {
    alert: 'always',
    traits: ['data-at-risk'],
  }),
  'backup.token-rotated': warning(
    'The token was rotated, and no backup could be saved with the new token yet.',
  ),
  'backup.too-old': warning('A backup of the datastore is overdue.', {
    scope: 'shared',
    alert: 'always',
    traits: ['data-at-risk'],
  }),
  'backup.unscheduled': info('No backups are scheduled, because the cluster predates automatic backups.', {
    scope: 'shared',
  }),

  'boot.passive': error('This machine runs its previous OS image, because the current image fails to boot.'),
  'boot.recovery': error('This machine runs its recovery system, and takes no part in the cluster.'),

  'bug.PART': warning('A bug prevents muster from showing part of its status, dashboard, metrics or events.'),

  'clock.differs.NAME': warning(
    'The clock of the machine NAME differs from this machine’s by more than a minute.',
  ),
  'clock.past': error('This machine’s clock is far in the past.'),
  'clock.unset': warning('No time server has set this machine’s clock yet.'),

  'cluster.limit.NAME': warning('The cluster is running out of mesh addresses, revocations or recoveries.', {
    scope: 'cluster',
  }),
  'cluster.servers-wiped': error('New installations wait for servers that seem to have been wiped.', {
    traits: ['root-cause'],
  }),
  'config.address-ipv6': warning('The shared address is an IPv6 address, so apps are not reachable at it.'),
  'config.backup-keys': warning(
    'The credentials file for the backup bucket is unusable, or has several profiles.',
  ),
  'config.cut-token': warning('The EdgeVPN token in the configuration appears to be truncated.'),
  'config.differs': info('This machine’s configuration differs from the cluster’s settings.'),
  'config.edgevpn-token': warning(
    'The token is an EdgeVPN token, but muster cannot connect to EdgeVPN nodes.',
  ),
  'config.fault': error('The configuration contains an error.'),
  'config.file-unusable': warning('A file that the configuration names is missing or unusable.', {
    alert: 'always',
  }),
  'config.ignored': warning('Something in the configuration has no effect.'),
  'config.manifest': warning('A manifest in the configuration may not work as it is written.'),
  'config.minimum-nodes': warning('The Kairos key `p2p.minimum_nodes` has a different meaning in muster.'),
  'config.network-name': warning(
    'The network name is not valid in muster, so a name derived from it is used.',
  ),
  'config.no-program': warning('The program in `muster.os.exec` is missing or not executable.'),
  'config.one-lan': warning(
    'A Kairos key enables discovery across sites, but in muster it covers only one LAN.',
  ),
  'config.proxy': warning(
    'A proxy setting is malformed, or names a kind of proxy that muster does not support.',
  ),
  'config.proxy-pending': warning('The machine’s proxy settings have changed since k3s or k0s started.'),
  'config.public-range': warning('The mesh’s address range is not a private one.'),
  'config.role': warning('The Kairos key `p2p.role` has a different meaning in muster.'),
  'config.secret-in-plan': warning('A setting that every member can read contains a secret.'),
  'config.secret-readable': warning('Every user of this machine can read a file with a password or a key.'),
  'config.servers': warning(
    'The cluster will have a different number of servers than the configuration suggests.',
  ),
  'config.template': warning('A value contains a Jinja template placeholder, which muster does not expand.'),
  'config.token-readable': warning('Every user of this machine can read the file with the network token.'),
  'config.unmatched-rule': warning('A rule in `distribution.rules` matches no machine.', {
    scope: 'cluster',
  }),
  'config.unread': info('A configuration file has changed since the daemon started.'),
  'config.vpn': warning(
    'Kairos would run a VPN alongside Kubernetes with this setting, but muster runs none.',
  ),
  'config.weak-token': warning(
    'The token is too short or comes from a public example, so the cluster must rotate it.',
    { scope: 'shared', alert: 'always' },
  ),

  'content.checksum': error('A download does not have the expected checksum or size.'),
  'content.file': error('A download is too large, or its file cannot be read or written.'),
  'content.no-space': error('The disk has no space for a download.'),
  'content.nobody-has': error('A required file has no download URL, and no connected machine has it.'),
  'content.origin': error('A file cannot be downloaded from its URL.'),

  'datastore-lost': error('The datastore has lost its quorum, because too few members respond.', {
    scope: 'cluster',
    traits: ['no-quorum', 'network-symptom'],
  }),
  'datastore.address-missing': error('This machine lacks the address on which its etcd must listen.'),
  'datastore.backup-missing': error(
    'The backup from which the datastore must be restored is not on this machine.',
  ),
  'datastore.change-refused': error('The datastore is temporarily rejecting membership changes.'),
  'datastore.cluster-id-kept': warning(
    'A restored datastore has kept its cluster ID, so its former members could overwrite it.',
  ),
  'datastore.damaged': error(
    'The datastore’s data on this machine is damaged, and a restart does not repair it.',
  ),
  'datastore.directory-unusable': error('The datastore’s directory or disk cannot be written.'),
  'datastore.etcd-slow': error('The etcd binary timed out when asked for its version.'),
  'datastore.etcd-version': error('The etcd on this machine has a version that muster does not support.'),
  'datastore.failed': error('A datastore operation failed for a reason that muster does not recognise.'),
  'datastore.foreign-data': error('This machine has the data or the service of another cluster.', {
    traits: ['blocks-bootstrap'],
  }),
  'datastore.keeps-failing': error('etcd keeps exiting.', { traits: ['binary-fails'] }),
  'datastore.member-removed': error('The datastore has permanently removed this machine’s member.'),
  'datastore.moved-aside': info('The data of an abandoned datastore was moved aside, and still takes space.'),
  'datastore.no-data': error('This machine is a member of the datastore, but its data is missing.'),
  'datastore.no-etcd': error('etcd is not installed on this machine, or does not start.', {
    traits: ['binary-fails'],
  }),
  'datastore.no-kubernetes': error('A kubeconfig was requested in a cluster that does not run Kubernetes.'),
  'datastore.no-member-reachable': error('No healthy member of the datastore answers this machine.'),
  'datastore.no-quorum': error('The datastore has no leader.', { traits: ['no-quorum', 'network-symptom'] }),
  'datastore.no-space': error('The datastore has reached its quota, or its disk is full.'),
  'datastore.no-tool': error('This machine has neither etcdutl nor etcdctl, which a restore needs.'),
  'datastore.not-answering': warning('etcd runs on this machine, but does not answer.'),
  'datastore.not-fetched': error('etcd is still being downloaded, or could not be downloaded or unpacked.'),
  'datastore.not-saved': error('A snapshot of etcd could not be saved.'),
  'datastore.nothing-to-save': error('A backup was requested on a machine without a healthy datastore.'),
  'datastore.orphan': error('This machine has datastore files, but no record of the cluster they belong to.'),
  'datastore.port-taken': error('Another program is using a port that the datastore needs.', {
    traits: ['blocks-bootstrap'],
  }),
  'datastore.restore-failed': error('A snapshot of etcd could not be restored.'),
  'datastore.stale-member': error('The datastore counts this machine as a voter, but its data is gone.'),
  'datastore.wrong-cluster': error('etcd’s cluster ID differs from the one recorded for the cluster.'),

  'disk.ephemeral': error(
    'A directory for the datastore, local volumes or backups does not survive a reboot.',
    { traits: ['blocks-bootstrap'] },
  ),
  // A disk can fill within minutes, and its two limits keep the alert from flapping.
  'disk.filling': warning('A disk that the cluster uses is nearly full.', { alert: 'at-once' }),
  'disk.keeper-fails.NAME': warning(
    'One unlock server cannot unlock a machine’s encrypted disk, but another can.',
    { scope: 'shared' },
  ),
  'disk.keys-failed': error(
    'This machine cannot update its disk encryption keys, or its keys as an unlock server.',
  ),
  'disk.locked-out.NAME': error('No unlock server can unlock a machine’s disk, so it could not start now.', {
    scope: 'shared',
  }),
  'disk.noexec': error('The mount option `noexec` keeps k3s, k0s or etcd from running.'),
  'disk.not-encrypted': warning(
    'The cloud-config asks for encryption, but this machine was installed without it.',
  ),
  'disk.not-grown': warning('Kairos’ persistent partition could not be grown to the end of its disk.'),
  'disk.recovery-fails.NAME': error('The recovery key may no longer unlock a machine’s encrypted disk.'),
  'disk.small': warning('A disk has too little free space for the software that this machine must run.'),
  'disk.unprotected.NAME': warning(
    'A machine’s encrypted disk has no unlock server yet, so it unlocks itself.',
    { scope: 'shared' },
  ),

  'distribution.mixed-versions': warning(
    'The machines run different versions of k3s or k0s, and the settings specify none.',
    { scope: 'cluster' },
  ),
  'distribution.no-server': error('This agent cannot reach any server.', {
    traits: ['no-quorum', 'network-symptom'],
  }),
  'distribution.not-ready.NAME': warning('Kubernetes says that the machine NAME is not ready.', {
    scope: 'shared',
  }),
  'distribution.version.NAME': warning('The machine NAME does not run the version set for the cluster.', {
    scope: 'shared',
  }),

  'era.conflict': error('After `muster recover`, the cluster has split into two independent generations.', {
    scope: 'shared',
    traits: ['conflict'],
  }),
  'era.full': warning(
    'The cluster has reached its limit of server changes, so none can be added or removed.',
    { scope: 'cluster' },
  ),
  'era.leaving': error(
    'This server has confirmed a recovery, and waits for the other servers to confirm it.',
  ),
  'era.proposed': warning('A recovery waits for this server’s confirmation.'),

  'errand.halted': error('A command for all machines failed on one machine, so its rollout is halted.', {
    scope: 'cluster',
    alert: 'own-event',
    traits: ['stops-rollout'],
  }),
  'errand.paused': info('The rollout of a command to all machines is paused.', {
    scope: 'cluster',
    traits: ['stops-rollout'],
  }),
  'errand.stalled': warning('The rollout of a command to all machines has made no progress for 20 minutes.', {
    scope: 'cluster',
    alert: 'at-once',
  }),

  'events.untold': warning('Events cannot be sent to the webhook.'),

  'failover.not-told': warning('A machine is down, but muster cannot mark it as failed in Kubernetes.'),
  'firewall.blocks': warning('This machine’s firewall blocks muster, the mesh or the pods.', {
    traits: ['network-cause'],
  }),
  'firewall.mesh': warning('Packets from this machine through the mesh do not reach another machine.', {
    traits: ['network-symptom'],
  }),
  'firewall.mesh-here': warning('Packets from another machine through the mesh do not arrive here.', {
    traits: ['network-symptom'],
  }),
  'firewall.udp': warning('Packets from this machine do not reach another machine’s WireGuard port.', {
    traits: ['network-symptom'],
  }),
  'firewall.udp-here': warning('Packets from another machine do not reach this machine’s WireGuard port.', {
    traits: ['network-symptom'],
  }),
  'firewall.unknown': info('A firewall is active, but `muster doctor` cannot read its rules.'),

  'founding.datastore-found': error(
    'A machine has data of an unknown cluster, which blocks forming a new one.',
  ),
  'founding.exhausted': error(
    'Forming the cluster was interrupted too often, and the machines must be reset.',
  ),
  'founding.expect-differs': error('The machines disagree on how many of them to expect.'),
  'founding.far': info(
    'Some of the machines that would form the cluster have a high latency to this machine.',
  ),
  'founding.held': warning('The cluster cannot form until you fix a problem on another machine.'),
  'founding.machines-missing': warning('Too few machines have been found to form the cluster.', {
    traits: ['network-symptom'],
  }),
  'founding.unanswered': warning(
    'Enough machines were found to form the cluster, but too few of them answer.',
    { traits: ['network-symptom'] },
  ),

  'genesis.conflict': error('There are two clusters with this token.', {
    scope: 'shared',
    traits: ['conflict'],
  }),
  'genesis.not-given': warning(
    'Peers report an existing cluster with this token, but this machine cannot join it.',
    { traits: ['network-symptom'] },
  ),
  'genesis.pinned-missing': warning('The cluster to which the token is pinned has not been found.', {
    traits: ['network-symptom'],
  }),

  'ingress.unreachable': error('The Ingress controller is ready, but does not answer through this server.', {
    traits: ['network-symptom'],
  }),

  'k0s.no-balancer': info(
    'No load balancer is available for this ARMv7 machine, so it depends on one server.',
  ),
  'k0s.old-network': warning('k0s still runs with the network settings of an older muster.'),

  'k3s.former-token': error(
    'A backup was requested on a server whose k3s does not have the newest token yet.',
  ),
  'k3s.no-mirrors': warning('Image sharing is enabled, but the k3s registry configuration lists no mirrors.'),
  'k3s.no-vxlan': warning('The kernel has no vxlan module, which pods need to reach other machines.'),
  'k3s.on-its-way': info('This machine is still downloading k3s, from its peers or from a URL.'),
  'k3s.pods-cut-off': warning(
    'Pods on this machine lost their network when the mesh interface was recreated.',
  ),
  'k3s.setting-conflict': error(
    'A drop-in or an argument hides or replaces a k3s setting on which muster relies.',
    { traits: ['blocks-bootstrap'] },
  ),

  'kernel.modules-missing': error('The kernel lacks modules that Kubernetes needs.'),
  'kernel.no-legacy-iptables': error('iptables uses the legacy back end, but the kernel has only nftables.'),
  'leader.none': error('The servers have no leader, so nothing in the cluster’s plan can change.', {
    scope: 'cluster',
    alert: 'own-event',
    traits: ['no-quorum', 'network-symptom'],
  }),

  'listen.failed': error('muster cannot listen on one of its addresses.'),
  'listen.ingress': warning('The ingress of k3s will take a port on which muster listens.'),
  'listen.port-taken': error('Another program is using a port that muster needs to listen on.'),

  'members.pods-range': warning('The pod address range has few or no subnets left for new machines.', {
    scope: 'cluster',
  }),

  'mesh.failed': error('Setting up the mesh failed for a reason that muster does not recognise.'),
  'mesh.lesser-path': warning('The mesh reaches a member over a fallback network, such as Wi-Fi.'),
  'mesh.name-taken': error('The name of the mesh interface is already in use.'),
  'mesh.no-ip': error('The command `ip` is missing.'),
  'mesh.no-tun': error('`/dev/net/tun` cannot be used, and wireguard-go needs it.'),
  'mesh.no-wg': error('The command `wg` is missing.'),
  'mesh.no-wireguard': error('The kernel has no WireGuard, and wireguard-go is missing.'),
  'mesh.not-permitted': error('muster is not permitted to change this machine’s network.'),
  'mesh.port-taken': error('Another program is using the mesh’s UDP port.'),
  'mesh.range-overlap': error('The mesh’s range overlaps a network or a server that this machine needs.', {
    traits: ['blocks-bootstrap'],
  }),
  'mesh.range-taken': error('A local network within the mesh’s range appeared while the mesh was up.'),
  'mesh.unreachable': warning('This machine has no path through the mesh to another member.', {
    traits: ['network-symptom'],
  }),
  'mesh.userspace-failed': error('wireguard-go failed to start, or has exited.'),

  'name.not-freed.NAME': warning(
    'The member NAME cannot take over a name, because the old Node still exists.',
    {
      scope: 'cluster',
      alert: 'always',
    },
  ),
  'name.placeholder': warning('A machine has, or joined with, a host name such as `localhost`.', {
    scope: 'shared',
  }),

  'names.unwritten': info('The machines’ names cannot be written into the hosts file.'),

  'network.duplicate-address': error('Another machine uses this machine’s IP address.', {
    traits: ['network-cause'],
  }),
  'network.loopback-only': warning(
    'muster listens only on loopback addresses, where others cannot reach it.',
  ),
  'network.no-address': warning('This machine has only a link-local address.'),
  'network.no-interface': warning('No network interface has an address.'),
  'network.no-mdns-socket': warning('mDNS cannot use its UDP port.'),
  'network.peer-refused': warning(
    'The host at a configured peer address does not belong to this muster network.',
  ),
  'network.peer-unreachable': warning('A configured peer is unreachable.'),
  'network.policy-route': warning('A policy route takes the LAN’s traffic away from its interface.', {
    traits: ['network-cause'],
  }),
  'network.relay-port-taken': warning(
    'The relay’s UDP port is already in use, so this machine relays over TCP.',
  ),

  'node.cloned': error('This machine and another run from copies of the same disk, so both are blocked.'),
  'node.cloned.NAME': error('Two machines run as NAME, because a disk was copied.', { scope: 'shared' }),
  'node.no-daemon.NAME': warning('The member NAME is on, but muster does not answer there.', {
    scope: 'cluster',
    alert: 'own-event',
    traits: ['network-symptom'],
  }),
  'node.pending': info('A machine waits for approval.', { scope: 'cluster' }),
  'node.recovery.NAME': error('The member NAME runs its recovery system.', { scope: 'cluster' }),
  'node.removed': error('This machine was removed from the cluster.'),
  'node.revoked': error('This machine was revoked.'),
  'node.silent.NAME': warning('The member NAME is unreachable.', {
    scope: 'cluster',
    alert: 'own-event',
    traits: ['network-symptom'],
  }),
  'node.stopped.NAME': warning('The machine NAME reports a problem that stops it from working.', {
    scope: 'cluster',
    traits: ['stops-machine'],
  }),

  'os.datastore-returns': info('Rolling back the OS image also restores the datastore from a snapshot.', {
    scope: 'cluster',
  }),
  'os.fell-back': warning('This machine fell back to the image that it ran before.'),
  'os.halted': error('The rollout of a system image is halted.', {
    scope: 'cluster',
    alert: 'own-event',
    traits: ['stops-rollout'],
  }),
  'os.images-differ': warning('A rollback has left the machines on different OS images.', {
    scope: 'cluster',
  }),
  'os.kept-on-trial': warning(
    'This server postpones leaving an unhealthy image, because a quorum may depend on it.',
  ),
  'os.not-staged': error('This machine cannot prepare a system image.'),
  'os.others-reboot': warning(
    'Another program reboots machines, without checking how many servers are left.',
  ),
  'os.paused': info('The rollout of a system image is paused.', {
    scope: 'cluster',
    traits: ['stops-rollout'],
  }),
  'os.stalled': warning('The rollout of a system image has made no progress for 20 minutes.', {
    scope: 'cluster',
    alert: 'at-once',
  }),
  'os.stray-trial': warning(
    'This machine still runs an unconfirmed OS image, although its rollout step has ended.',
  ),
  'os.unhealthy': warning('A check in `muster.os.health` fails.'),

  'page.address': warning('The dashboard cannot listen on its configured address.'),

  'peer.unanswered': warning('`muster doctor` gets no response from a configured peer address.'),

  'plan.conflict': error('This machine has seen two plans of the cluster that contradict each other.', {
    traits: ['conflict'],
  }),

  'programs.busybox': warning('Volume backups need full versions of programs that come from BusyBox.'),

  'range.mesh': warning('The mesh range contains an address that this machine uses.'),
  'range.pod': warning('The pod range contains an address that this machine uses.'),
  'range.service': warning('The Service range contains an address that this machine uses.'),

  'release.too-new': error('Another machine’s muster is too new to work with this one.'),
  'release.too-old': error('Another machine’s muster is too old to work with this one.'),

  'remote.address': warning('muster cannot listen for remote commands at its address.'),
  'remote.rendezvous': warning('This server cannot register for remote access at a rendezvous server.'),

  'rendezvous.alone': info('No other machine with this token has registered with the rendezvous servers.'),
  'rendezvous.full': warning(
    'A rendezvous server refuses to relay for this machine, because it has reached a limit.',
  ),
  'rendezvous.shut': info('One of the rendezvous servers does not answer.'),
  'rendezvous.unkept': warning('No rendezvous server stores this machine’s address.'),
  'rendezvous.unmet': warning(
    'The rendezvous servers know other machines, but this one reaches none of them.',
  ),
  'rendezvous.unreached': warning('No rendezvous server answers.'),

  'reset.failed': error(
    'This machine has left the cluster for a factory reset, but its data was not erased.',
  ),

  'rollout.apps': warning('A rollout is waiting for apps to regain their replicas before the next machine.', {
    scope: 'shared',
  }),
  'rollout.few-servers': warning(
    'A rollout is waiting, because restarting a server would break the quorum.',
    { scope: 'cluster' },
  ),
  'rollout.halted': error('The rollout of new settings or a new version is halted.', {
    scope: 'cluster',
    alert: 'own-event',
    traits: ['stops-rollout'],
  }),
  'rollout.paused': info('The rollout of new settings or a new version is paused.', {
    scope: 'cluster',
    traits: ['stops-rollout'],
  }),
  'rollout.stalled': warning(
    'The rollout of new settings or a new version has made no progress for 20 minutes.',
    { scope: 'cluster', alert: 'at-once' },
  ),
  'rollout.stopped-waiting': warning(
    'A rollout goes on although apps lack replicas, or their state is unknown.',
    { scope: 'shared' },
  ),
  'secrets.exposed': warning('A revoked server may have copied the cluster’s secrets.', { scope: 'cluster' }),

  'selinux.unconfined': warning('SELinux is enforcing, but does not separate pods.'),

  'server.no-spare': warning('A server is unreachable, and no machine is eligible to replace it.', {
    scope: 'cluster',
  }),
  'server.not-replaced': warning('A server is unreachable, and automatic replacement is disabled.', {
    scope: 'cluster',
  }),
  'server.waited-for': info('Replacing an unreachable server is delayed, because earlier ones came back.', {
    scope: 'cluster',
  }),

  'servers.far': info('The latency between two servers is so high that writes to Kubernetes are slow.', {
    scope: 'cluster',
  }),
  'servers.one': info('There is only one server, and the cluster stops without it.', { scope: 'cluster' }),
  'servers.small': warning('A server has less memory or fewer CPU cores than Kubernetes needs.', {
    scope: 'cluster',
  }),
  'servers.two': info('There are only two servers, and the cluster stops if one fails.', {
    scope: 'cluster',
  }),

  'shutdown.failed': warning('This machine did not power off when the cluster was shut down.'),
  'shutdown.returning': info('The cluster is starting after a shutdown, and not all machines are back yet.', {
    scope: 'cluster',
  }),
  'shutdown.under-way': info('A cluster shutdown is in progress.', { scope: 'cluster' }),

  'spares.far': info('The machines that could replace a server have a high latency to the servers.', {
    scope: 'cluster',
  }),

  'state.damaged': error('muster’s state on this disk is damaged.'),
  'state.ephemeral': error('The state directory does not survive a reboot.'),
  'state.no-fingerprint': info(
    'This machine has no unique ID, so a copy of its disk would not be recognised.',
  ),
  'state.not-mounted': error('A disk for the state or the datastore is not mounted.'),
  'state.other-machine': error('The state on this disk belongs to another machine.'),
  'state.restored': error(
    'The state on this disk is an outdated copy, which lacks this server’s latest votes.',
  ),

  'store.failed': error(
    'muster cannot write its state to disk, so this machine does not take part in consensus.',
  ),

  'token.former': info('The token was rotated, and this machine’s configuration still has the old one.'),
  'token.former-there': warning('Another machine still has an old token, so this one rejects it.'),
  'token.other-cluster': error('The token and this machine’s state belong to different clusters.', {
    traits: ['root-cause'],
  }),
  'token.refused': error('Other machines reject this one, because it has an old token or was revoked.'),

  'volume.annotation.NAME': warning(
    'A `muster.dev/` key on the PersistentVolumeClaim NAME is unknown, or has an invalid value.',
  ),
  'volume.damaged.NAME': warning('Backups of the volume NAME cannot be read back.', {
    scope: 'shared',
    alert: 'always',
    traits: ['data-at-risk'],
  }),
  'volume.failed.NAME': warning('The last attempt to back up the volume NAME failed.'),
  'volume.fenced.NAME': error('The pods of the claim NAME are stopped, because its machine has no lease.'),
  'volume.fills-disk.NAME': warning('The volume NAME takes a large part of a nearly full disk.'),
  'volume.last-not-copied.NAME': warning(
    'The last backup of the deleted claim NAME is missing from the folder or bucket.',
  ),
  'volume.late.NAME': warning('A backup of the volume NAME is overdue.', {
    scope: 'shared',
    alert: 'always',
    traits: ['data-at-risk'],
  }),
  'volume.longhorn-unsynced': warning(
    'Longhorn’s replicas on this machine may lose confirmed writes in a power cut.',
  ),
  'volume.no-failover.NAME': warning('The claim NAME has the failover annotation, but would not fail over.', {
    scope: 'shared',
    alert: 'always',
  }),
  'volume.not-copied.NAME': warning(
    'A backup of the volume NAME is missing from the second server, the folder or the bucket.',
    { scope: 'shared', alert: 'always', traits: ['data-at-risk'] },
  ),
  'volume.not-deleted.NAME': warning(
    'The deleted claim NAME still exists, because its final backup has failed or waits for a pod.',
  ),
  'volume.not-off-site.NAME': warning(
    'The folder or bucket has no recent backup of the volume NAME together with its app.',
    { scope: 'shared', alert: 'always', traits: ['data-at-risk'] },
  ),
  'volume.not-placed.NAME': warning(
    'muster cannot record, or rebind the volume NAME to, the directory with its newest data.',
  ),
  'volume.not-restored.NAME': warning('After disaster recovery, the volume NAME has not been restored yet.'),
  'volume.old-mount': warning(
    'The old directory of a moved volume is a mount point, so it cannot be set aside.',
  ),
  'volume.same-machine.NAME': warning(
    'The newest backup of the volume NAME is on the same machine as the volume.',
  ),
  'volume.set-aside.NAME': info(
    'A restore, move or failover set the previous data of a volume aside at the time NAME. The message says whether it may have writes that exist nowhere else.',
    { alert: 'always' },
  ),
  'volume.shrunk.NAME': warning('The volume NAME has suddenly become almost empty.', {
    scope: 'shared',
    alert: 'always',
    traits: ['data-at-risk'],
  }),
  'volume.sparse.NAME': warning(
    'restic 0.14 has too little disk space to restore the sparse files of the volume NAME.',
  ),
  'volume.stalled.NAME': warning(
    'A backup, restore or move of the volume NAME stays at one step for too long.',
  ),
  'volume.stranded.NAME': error('The machine of the claim NAME is lost, and the claim cannot fail over.', {
    scope: 'shared',
    alert: 'at-once',
  }),
  'volume.unfit.NAME': warning(
    'No consistent copy of the volume NAME is possible, so it is backed up while in use.',
    { scope: 'shared', alert: 'always', traits: ['data-at-risk'] },
  ),
  'volume.unscheduled': info('No volume backups are scheduled, because the cluster predates that feature.', {
    scope: 'shared',
  }),

  'watchdog.none': info('This machine has no hardware watchdog, so it does not reboot if the kernel hangs.'),
  'watchdog.off': info('This machine has a watchdog, and nothing uses it.'),
} satisfies Readonly<Record<string, ProblemKind>>
