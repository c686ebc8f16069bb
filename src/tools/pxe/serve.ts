/** Implements `muster image serve`, which installs a disk image on the machines of a LAN over PXE. */
import { chmodSync, renameSync, writeFileSync } from 'node:fs'
import { chmod, mkdtemp, rm } from 'node:fs/promises'
import { join } from 'node:path'
import { aborted } from 'node:util'
import { errorCode } from '../../core/base/error-text.ts'
import type { Token } from '../../core/base/token.ts'
import { TemporaryDirectoryError } from '../../host/base/files/temporary-directory.ts'
import { makeSiblingWorkDirectory } from '../disk-images/output.ts'
import { INSTALLER_TOOLS, requireTools } from '../disk-images/tools.ts'
import { type BootOffer, writeBootLoaders, writeGrubConfig } from './boot-files.ts'
import { splitIntoChunks } from './chunks.ts'
import { DiskAccess, type DiskAccessOptions } from './disk-access.ts'
import { copyCloudConfig, type DiskImage, readDiskImage } from './disk-image.ts'
import { startDnsmasq } from './dnsmasq.ts'
import { ServeError } from './errors.ts'
import { startImageServer } from './image-server.ts'
import { type Installer, makeInstaller } from './installer.ts'
import { type Machine, MachineTracker, SKIP_LIST_FILE } from './machines.ts'
import type { ClusterMembership } from './members.ts'
import {
  type BootInterface,
  chooseInterface,
  findDhcpServer,
  sharedAddressWarning,
} from './network-interface.ts'
import { type ConfirmInstall, InstallPrompts } from './questions.ts'

/** The cluster that the installed machines will form, according to the image's cloud-config. */
export interface ClusterOnDisk {
  readonly token: Token
  /** The virtual IP address that the servers will share. */
  readonly address: string | null
}

/** A member of the cluster that this computer is connected to. */
export interface ConnectedMember extends ClusterMembership {
  /** The member's IP address on the LAN. */
  readonly ip: string
  /** Whether this run of `muster image serve` installed the OS on a machine with this member's MAC address. */
  readonly isInstalledHere: boolean
}

export interface ServeOptions extends Omit<DiskAccessOptions, 'listed'> {
  /** The network interface to serve on, or null to select it automatically. */
  readonly nic: string | null
  /** Act as the DHCP server, for a network that has none. */
  readonly isDhcp: boolean
  /** Whether to serve an unsigned GRUB, which has this host's IP address built in but needs Secure Boot disabled. */
  readonly isUnsigned: boolean
  readonly wipe: readonly string[]
  /** The machines that get the disk image without confirmation. Unlike `wipe`, this permits no erasing. */
  readonly allow: readonly string[]
  readonly signal: AbortSignal
  /** Parses the cloud-config extracted from the image, given its path. Returns null if it is unreadable. */
  readCluster(cloudConfig: string): ClusterOnDisk | null
  onStep(text: string): void
  /** Called when the server is ready, so that the machines can be powered on. */
  onReady(nic: BootInterface): void
  onMachine(machine: Machine): void
  /** Prompts the user for confirmation. Null if the command is not interactive. */
  readonly confirmInstall: ConfirmInstall | null
  /** Called for each connected cluster member, possibly several times for the same member. */
  onMember(member: ConnectedMember): void
  /** Called once, when the number of cluster members reaches the machine count specified in the network token. */
  onClusterComplete(): void
}

const EXPIRY_CHECK_INTERVAL_MS = 5_000

/** Serves the image until the signal aborts, and resolves after cleanup. @throws ServeError, DiskError */
export async function serveImage(path: string, options: ServeOptions): Promise<void> {
  const { isDhcp, wipe, signal } = options
  refuseWithoutRoot()
  requireTools([], {
    ...INSTALLER_TOOLS,
    dnsmasq: 'dnsmasq-base',
    setpriv: 'util-linux',
    busybox: 'busybox-static',
  })
  const nic = chooseInterface(options.nic)
  const image = await readDiskImage(path)

  // Keep the boot files in /tmp, because dnsmasq serves them as an unprivileged user who may not be able to read
  // $TMPDIR.
  const directory = await mkdtemp('/tmp/muster-serve-').catch((error: unknown) => {
    throw new TemporaryDirectoryError(errorCode(error), '/tmp')
  })
  await using cleanup = new AsyncDisposableStack()
  cleanup.defer(() => rm(directory, { recursive: true, force: true }))
  await chmod(directory, 0o755)
  await checkDhcp(nic, directory, options)

  options.onStep('reading the disk')
  const { offer, cluster, installer } = await prepareInstaller(image, directory, nic, options)
  const { volumeId, consoles } = installer
  const { token = null, address = null } = cluster ?? {}
  const warning = address === null ? null : sharedAddressWarning(address, nic)
  if (warning !== null) options.onStep(warning)
  if (offer.unsignedBecause !== null) options.onStep(offer.unsignedBecause)

  const tftpRoot = join(directory, 'tftp')
  const questions = new InstallPrompts(options.confirmInstall)
  const access = new DiskAccess({ ...options, listed: [...wipe, ...options.allow] })
  const machines = new MachineTracker([...offer.files.keys()], (machine) => {
    if (machine.state !== 'waits') questions.withdraw(machine.card)
    writeSkipList(tftpRoot, machines)
    options.onMachine(machine)
  })

  const server = await startImageServer({
    address: nic.address,
    image,
    wipe,
    access,
    onReport: (report) => machines.recordReport(report, performance.now()),
    answerTo: (question) => questions.answerTo(question, performance.now()),
  })
  cleanup.defer(() => server.stop())
  await writeGrubConfig(tftpRoot, { image, nic, url: server.url, wipe, volumeId, consoles })

  const dnsmasq = startDnsmasq({
    nic,
    isDhcp,
    directory,
    reservedAddress: address,
    files: offer.files,
    leases: `${path}.leases`,
    onBootEvent: (event) => machines.recordBootEvent(event, performance.now()),
  })
  cleanup.defer(() => dnsmasq.stop())

  const timer = setInterval(() => {
    machines.expire(performance.now())
    questions.expire(performance.now())
    access.expire(performance.now())
  }, EXPIRY_CHECK_INTERVAL_MS)
  cleanup.defer(() => clearInterval(timer))

  if (token !== null) cleanup.defer(await followCluster(token, machines, options))
  options.onReady(nic)
  await Promise.race([dnsmasq.ended, aborted(signal, dnsmasq)])
}

/** Writes the list of machines that skip the installer. The write is atomic, because GRUB may read at any time. */
function writeSkipList(tftpRoot: string, machines: MachineTracker): void {
  const lines = [...machines.all.values()]
    .filter(({ skipsInstaller }) => skipsInstaller !== 'no')
    .map(({ card: mac }) => `if [ "$net_default_mac" = "${mac}" ]; then set leave=yes; fi\n`)
  const path = join(tftpRoot, SKIP_LIST_FILE)
  writeFileSync(`${path}.new`, `# Machines that skip the installer.\n${lines.join('')}`)
  // Make the file world-readable regardless of the umask, because dnsmasq serves it as an unprivileged user.
  chmodSync(`${path}.new`, 0o644)
  renameSync(`${path}.new`, path)
}

/** Reports machines as they join the cluster. Returns a function that stops the reporting. */
async function followCluster(
  token: Token,
  machines: MachineTracker,
  { onStep, onMember, onClusterComplete }: ServeOptions,
): Promise<() => Promise<void>> {
  // Import lazily, because this module loads libp2p, which other commands do not need.
  const { followMembers } = await import('./members.ts')
  let isComplete = false
  return followMembers(token, {
    onMuster: (ip, membership) => {
      const machine = machines.recordMusterRunning(ip, membership, performance.now())
      if (membership !== null) {
        onMember({ ...membership, ip, isInstalledHere: machine?.isInstalledHere === true })
      }
    },
    onCluster: (count) => {
      if (isComplete || count < (token.expect ?? Number.POSITIVE_INFINITY)) return
      isComplete = true
      onStep(`${token.network} is a cluster of ${count} machine${count === 1 ? '' : 's'}`)
      onClusterComplete()
    },
  })
}

function refuseWithoutRoot(): void {
  if (process.getuid?.() === 0) return
  throw new ServeError(
    'MUSTER_E_SERVE_HERE',
    'only root can run the network boot (PXE) server',
    'run the command with `sudo`',
  )
}

/** Rejects --dhcp if the network has a DHCP server, to avoid duplicate leases. Warns if there would be no server. */
async function checkDhcp(
  nic: BootInterface,
  workDirectory: string,
  { isDhcp, signal, onStep }: ServeOptions,
): Promise<void> {
  const dhcpServer = await findDhcpServer(nic, workDirectory, signal)
  if (isDhcp && dhcpServer !== null) {
    throw new ServeError(
      'MUSTER_E_SERVE_DHCP',
      `${nic.name} has a DHCP server already, ${dhcpServer}: a second DHCP server would disrupt the network`,
      'omit --dhcp, so that muster works alongside the existing DHCP server. Alternatively, connect the machines to a separate switch',
    )
  }
  if (!isDhcp && dhcpServer === null) {
    onStep(
      `no DHCP server answers on ${nic.name}, but the machines need DHCP to boot: check the cable, or use --dhcp on a separate switch`,
    )
  }
}

/** Builds the installer, writes it to the TFTP root, and reads the image's cluster settings. */
async function prepareInstaller(
  image: DiskImage,
  directory: string,
  nic: BootInterface,
  { signal, readCluster, isDhcp, isUnsigned }: ServeOptions,
): Promise<{
  readonly offer: BootOffer
  readonly cluster: ClusterOnDisk | null
  readonly installer: Installer
}> {
  const workDirectory = await makeSiblingWorkDirectory(image.path)
  try {
    const chunks = await splitIntoChunks(image.path, image.size, signal)
    const installer = await makeInstaller(image, chunks, workDirectory, signal)
    const offer = await writeBootLoaders(join(directory, 'tftp'), installer, { nic, isDhcp, isUnsigned })
    return { offer, installer, cluster: readCluster(await copyCloudConfig(image, workDirectory)) }
  } finally {
    await rm(workDirectory, { recursive: true, force: true })
  }
}
