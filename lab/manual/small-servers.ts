/** Three servers with systemd, the real k3s and its add-ons, whose CPU, memory and disk a pod can safely exhaust. */
import { cpSync, mkdirSync, writeFileSync } from 'node:fs'
import { basename, dirname, join } from 'node:path'
import {
  archivesFor,
  CONTAINERD,
  CONTAINERD_PATH,
  IMAGES_PATH,
  RESOLVER_PATH,
  WITH_ADD_ONS,
} from '../k3s/with-add-ons.ts'
import type { Limits } from '../machines/cgroups.ts'
import { configuration, newToken } from '../machines/configuration.ts'
import type { LabHost } from '../machines/host.ts'
import { CONFIG_PATH, createLab, type Lab } from '../machines/lab.ts'
import { DISK_PATH, SHARED_PATH } from '../machines/lab-machine.ts'
import type { MusterProgram } from '../machines/program.ts'
import { DebianMachine } from './debian-machine.ts'

export const ADDRESS = '10.77.0.100'
export const LIMITS: Limits = { cores: 1, memoryBytes: 2 * 2 ** 30 }

/** Keeps a copy of /proc/meminfo that describes the machine's cgroup, as LXCFS does. The kubelet and muster read it. */
const MEMINFO = `
total=${LIMITS.memoryBytes / 1_024}
cd /sys/fs/cgroup/memory || cd /sys/fs/cgroup
while :; do
  free=$(awk -v free=$total '/^(total_rss|total_shmem|anon) / { free -= $2 / 1024 } END { print int(free) }' memory.stat)
  printf '%s: %9d kB\\n' MemTotal $total MemFree $free MemAvailable $free SwapTotal 0 SwapFree 0 1<>${DISK_PATH}/root/meminfo
  sleep 1
done`

const install = (router: string): string => `
until [ -s /meminfo ]; do sleep 0.1; done
mount --bind /meminfo /proc/meminfo
ip route replace default via ${router}
echo nameserver ${router} >${RESOLVER_PATH}
rm -f /etc/alternatives/ip*tables*
install -Dm 600 ${CONFIG_PATH} /etc/muster/muster.yaml
ln -s ${SHARED_PATH}/muster /opt/k3s /usr/local/bin
cp /opt/muster.service /etc/systemd/system`

export interface SmallServers {
  readonly lab: Lab
  readonly servers: readonly DebianMachine[]
  /** The client machine. It is also the servers' default gateway, but has no route out of the lab. */
  readonly client: LabHost
  /** Applies {@link LIMITS}. Call it after the cluster has formed, because the limits slow down bootstrap. */
  limit(): void
  destroy(): Promise<void>
}

/** Boots the servers with muster.service installed, but not started. */
export async function bootSmallServers(
  program: MusterProgram,
  k3s: string,
  images: string,
): Promise<SmallServers> {
  const config = configuration({
    token: await newToken(program, 3),
    distribution: 'k3s',
    settings: { bin: '/opt/k3s', args: WITH_ADD_ONS },
    more: { address: ADDRESS, settle: '2s' },
  })
  const lab = await createLab({
    name: 'small',
    hosts: 3,
    config,
    program,
    ownDirectories: ['/etc'],
    diskSize: '8G',
  })
  if (!lab.losesUnsynced) throw new Error('without loop devices, a pod could fill this computer’s disk')
  const hosts = [...lab.hosts]
  const client = await lab.addHost()
  lab.boostCpu(client)
  const archives = await archivesFor(images, lab.directory)
  const boot = async (host: LabHost): Promise<DebianMachine> => {
    const server = new DebianMachine(lab, host)
    const copy = (from: string, to: string): void => cpSync(from, server.outside(to), { dereference: true })
    // Each server has its own copy of the programs, so that a lack of memory pages them out.
    copy(process.execPath, process.execPath)
    copy(k3s, '/opt/k3s')
    copy(join(import.meta.dirname, '../../config/muster.service'), '/opt/muster.service')
    for (const archive of archives) copy(archive, join(IMAGES_PATH, basename(archive)))
    mkdirSync(server.outside(dirname(CONTAINERD_PATH)), { recursive: true })
    writeFileSync(server.outside(CONTAINERD_PATH), CONTAINERD)
    // Drop the copies from the page cache, where they are charged to this process.
    const uncache = 'dd of={} oflag=nocache conv=notrunc,fdatasync count=0'.split(' ')
    await host.exec(['find', DISK_PATH, '-type', 'f', '-exec', ...uncache, ';'])
    await server.switchOn()
    // With cgroup v2, MemoryMin also needs protection on the group in which boot.sh runs systemd.
    await host.exec(['sh', '-c', 'cd /sys/fs/cgroup/system && echo max >memory.min'])
    host.spawn(['sh', '-c', MEMINFO])
    const { exitCode, stderr } = await server.run(['sh', '-ec', install(client.address)])
    if (exitCode !== 0) throw new Error(`cannot install muster on ${host.name}: ${stderr}`)
    return server
  }
  const servers = await Promise.all(hosts.map(boot))
  return {
    lab,
    servers,
    client,
    limit: () => {
      for (const host of hosts) lab.limit(host, LIMITS)
    },
    destroy: () => {
      for (const server of servers) server.stayOff()
      return lab.destroy()
    },
  }
}
