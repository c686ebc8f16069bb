/** Boots a Debian 13 that has dracut instead of initramfs-tools, muster's tarball, and no apt. */
import { afterAll, afterEach, beforeAll, expect } from 'vitest'
import { stringify } from 'yaml'
import { BUNDLED } from '../../lab/boot/built-disk.ts'
import { BUILD_NETWORK, type DockerSite, startDockerSite } from '../../lab/boot/docker-site.ts'
import { buildMuster } from '../../lab/boot/muster-build.ts'
import type { QemuMachine } from '../../lab/boot/qemu.ts'
import { DEBIAN_KEYRING, DEBIAN_SUITE } from '../../src/tools/system/mmdebstrap.ts'
import { stepsOf } from './steps.ts'

const MUSTER = BUNDLED.join(' ')
const BASE = `FROM minimal
COPY files muster.tar.gz /
RUN tar -C /usr --strip-components=1 -xzf /muster.tar.gz && rm /muster.tar.gz
`
const PACKAGES = `RUN apt-get update && INITRD=No apt-get install --yes --no-install-recommends \\
  dracut linux-image-cloud-amd64 zstd busybox systemd-sysv systemd-resolved systemd-timesyncd login \\
  cloud-init netplan-generator openssh-server sudo fdisk e2fsprogs iproute2 libatomic1 wireguard-tools \\
  clevis cryptsetup-bin dmsetup tang-common \\
  && apt-get dist-clean && rm /usr/bin/apt* /usr/bin/dpkg*
`
const FINISH = 'RUN muster image finish --named v1 --persistent /data\n'
const step = stepsOf(3_600_000)

let site: DockerSite
let machine: QemuMachine
let token: string

beforeAll(async () => {
  site = await startDockerSite()
  await site.type(`cp ${(await buildMuster()).tarball} os/muster.tar.gz`)
  const options = `--variant=apt --keyring=${DEBIAN_KEYRING} --include=debian-archive-keyring --dpkgopt=force-unsafe-io`
  await site.type(
    `unshare --mount mmdebstrap ${options} ${DEBIAN_SUITE} minimal.tar 'deb http://deb.debian.org/debian ${DEBIAN_SUITE} main'`,
  )
  await site.type('docker import minimal.tar minimal')
  token = await site.type(`${MUSTER} token new --expect 1 --network vm 2>/dev/null`)
})
afterEach(({ task }) => {
  if (task.result?.state === 'fail') process.stderr.write(machine?.console.slice(-4_000) ?? '')
})
afterAll(() => site?.[Symbol.asyncDispose]())

function buildContainer(...steps: readonly string[]): Promise<string> {
  site.write('os/Dockerfile', BASE + steps.join(''))
  return site.type(`docker build ${BUILD_NETWORK} --tag os os`)
}

function buildDisk(disk: string, more: object = {}, options = ''): Promise<string> {
  const muster = { token, distribution: { kind: 'none' } }
  const config = { image: { from: 'os.tar' }, users: [site.user], muster, ...more }
  site.write('machines.yaml', `#cloud-config\n${stringify(config)}`)
  return site.type(`${MUSTER} image build machines.yaml --one-machine --output ${disk} ${options}`)
}

/** Selects an entry of the boot menu for one boot, and cuts the power. */
async function bootEntry(entry: string): Promise<void> {
  const block = `{ printf '# GRUB Environment Block\\nnext_entry=${entry}\\n'; tr '\\0' '#' </dev/zero; } | head -c 1024`
  await site.login.run(`mount LABEL=COS_OEM /mnt; ${block} >/mnt/grubenv; sync`)
  await machine.cutPower()
  await machine.powerOn()
}

step('`image finish` lists the programs that a minimal base lacks', async () => {
  await expect(buildContainer(FINISH)).rejects.toThrow(/lacks .*mkinitramfs or dracut, busybox.*cloud-init/)
})

step('`image finish` refuses systemd in the initrd, and programs in /usr/local', async () => {
  const systemd = `RUN echo 'add_dracutmodules+=" systemd "' >/etc/dracut.conf.d/own.conf\n`
  await expect(buildContainer(PACKAGES, systemd, FINISH)).rejects.toThrow('cannot boot with systemd')
  const local = 'RUN touch /usr/local/bin/till\n'
  await expect(buildContainer(PACKAGES, local, FINISH)).rejects.toThrow('would not see /usr/local/bin/till')
})

step('the dracut image boots with a watchdog, and forms its cluster', async () => {
  await buildContainer(PACKAGES, FINISH)
  await site.type('docker save --output os.tar os')
  await buildDisk('v1.img')
  machine = await site.boot('v1.img')
  await site.logIn()
  expect(machine.console).toContain('dracut')
  expect(await site.login.run('systemctl show -P RuntimeWatchdogUSec')).toContain('2min')
  await site.login.run('echo kept >/data/note; sync')
  await site.retry(`${MUSTER} context add vm ${site.address} --key $PWD/vm.pem --yes`)
})

step('a bad kernel argument in Kairos’ key falls back with its slot', async () => {
  await buildDisk('v2.img', { install: { grub_options: { extra_cmdline: 'module_blacklist=loop' } } })
  const upgrade = `${MUSTER} --cluster vm upgrade ./v2.img --accept-downtime`
  await site.retry(`${upgrade} --dry-run`)
  await expect(site.type(`${upgrade} --yes --wait --health-deadline 1h --timeout 1h`)).rejects.toThrow(
    /halted/,
  )
  expect(machine.console).toContain('This system cannot start.')
  await site.logIn()
  expect(await site.login.run('cat /proc/cmdline /data/note')).toMatch(/passive\.img.*\nkept/)
})

step('the recovery system checks the partitions, and allows a login', async () => {
  await bootEntry('recovery')
  await site.logIn()
  expect(await site.login.run('cat /run/slots/partitions')).toMatch(/COS_PERSISTENT (sound|repaired)/)
})

step('a factory reset from the boot menu erases the persistent directory', async () => {
  await bootEntry('reset')
  await machine.waitForOutput('Anything else changes nothing')
  await machine.type('forget\n')
  await machine.waitForOutput('The data is erased')
  await site.logIn()
  expect(await site.login.run('mountpoint /data; ls /data')).toBe('/data is a mountpoint')
})

step('with `disk_encryption`, the persistent directory is on the encrypted partition', async () => {
  await buildDisk('encrypted.img', { disk_encryption: true }, '--recovery-key recovery-key')
  machine = await site.boot('encrypted.img')
  await site.logIn()
  expect(await site.login.run('findmnt -no SOURCE /data')).toContain('/dev/mapper/muster-data')
})
