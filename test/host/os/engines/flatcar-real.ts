/**
 * A machine with Flatcar's real update_engine, flatcar-update, cgpt and rootdev, under systemd. Its /usr partitions hold
 * only a version and links to the programs of the root file system. `cgpt next` stands in for GRUB, and a loopback HTTPS
 * server for the release server.
 */
import { execFileSync } from 'node:child_process'
import { basename } from 'node:path'
import { until } from '../../../../lab/machines/until.ts'
import { FlatcarTool } from '../../../../src/host/os/engines/flatcar.ts'
import type { Shell } from '../../../../src/host/os/shell.ts'
import type { SlotEngine, StageTarget } from '../../../../src/host/os/slot-engine.ts'
import type { Version } from '../slot-engine.ts'
import {
  type FlatcarMachine,
  flatcarSettings,
  OWNERS_CONFIG,
  RELEASES,
  releaseName,
  releaseTarget,
} from './flatcar-cases.ts'
import { PARTITIONS } from './flatcar-disk.ts'
import { OVERLAY } from './real-machine.ts'
import { SystemdMachine } from './real-systemd.ts'

const SERVER = 'update.release.flatcar-linux.net'
const [A, B] = PARTITIONS

const PUBLISH = `
mkdir -p /root /srv/releases /usr/share/update_engine
cd /srv/releases
openssl req -x509 -newkey rsa:2048 -nodes -keyout key.pem -out cert.pem -subj /CN=${SERVER} -addext subjectAltName=DNS:${SERVER}
openssl genrsa -out wrong-key.pem 2048
openssl rsa -in key.pem -pubout -out /usr/share/update_engine/update-payload-key.pub.pem
echo cacert=$PWD/cert.pem >/root/.curlrc
echo 127.0.0.1 localhost ${SERVER} >/etc/hosts

mkdir -p usr/bin usr/sbin usr/lib usr/lib64 usr/libexec usr/share/flatcar
ln -s /usr/sbin/flatcar-postinst usr/postinst
ln -s /usr/bin/cgpt /usr/bin/ld.so usr/bin/
for version in ${Object.values(RELEASES).join(' ')}; do
  printf 'ID=flatcar\\nVERSION=%s\\nVERSION_ID=%s\\nBUILD_ID=1\\n' $version $version >usr/lib/os-release
  echo FLATCAR_RELEASE_VERSION=$version >usr/share/flatcar/release
  mke2fs -q -t ext2 -d usr $version.img 256k
  mkdir -p amd64-usr/$version
  url=amd64-usr/$version/flatcar_production_update.gz key=key.pem
  case $version in
    ${RELEASES.missing}) printf 'HTTP/1.0 404 Not Found\\r\\n\\r\\n' >$url; continue ;;
    ${RELEASES.unsigned}) key=wrong-key.pem ;;
  esac
  delta_generator -new_image $version.img -private_key $key -out_file payload
  { printf 'HTTP/1.0 200 OK\\r\\n\\r\\n'; cat payload; } >$url
  { printf 'HTTP/1.0 200 OK\\r\\n\\r\\n'; sha256sum payload; } >$url.sha256
done`

const CONFIGURE = `
mkdir -p /etc/flatcar /usr/share/coreos /boot/flatcar /var/lib/update_engine/prefs
printf %s "$0" >/etc/flatcar/update.conf
echo FLATCAR_RELEASE_BOARD=amd64-usr >/usr/share/coreos/release
# Flatcar's scripts expect bash as /bin/sh.
ln -sf bash /usr/bin/sh
cd /etc/systemd/system
mkdir update-engine.service.d
printf '[Unit]\\nConditionVirtualization=\\n' >update-engine.service.d/container.conf
cat >releases.service <<UNIT
[Service]
WorkingDirectory=/srv/releases
ExecStart=openssl s_server -quiet -HTTP -accept 127.0.0.1:443 -cert cert.pem -key key.pem
[Install]
WantedBy=multi-user.target
UNIT
systemctl enable update-engine.service releases.service
systemctl mask timers.target`

const PARTITION = `
cgpt create "$0"
cgpt add -i ${A.number} -l ${A.label} -u ${A.uuid} -t flatcar-rootfs -b 2048 -s 2048 -P1 -T0 -S1 "$0"
cgpt add -i ${B.number} -l ${B.label} -u ${B.uuid} -t flatcar-rootfs -b 4096 -s 2048 -P0 -T0 -S0 "$0"
dd if=/srv/releases/${RELEASES.v1}.img of="$0" bs=512 seek=2048 conv=fsync`

/** Mounts the partition that the boot loader selects at /usr, and the root file system's programs on top of it. */
const bootLoader = (disk: string): string => `
mkdir -p /dev/disk/by-partlabel /run/partition /run/programs /run/usr
ln -s ${disk}p${A.number} /dev/disk/by-partlabel/${A.label}
ln -s ${disk}p${B.number} /dev/disk/by-partlabel/${B.label}
# Without dm-verity, rootdev finds a loop device's partitions only if /sys/block lists them.
mount -t tmpfs none /sys/block
ln -s /sys/class/block/${basename(disk)} /sys/class/block/${basename(disk)}p[34] /sys/block/
while :; do
  case $(cgpt next ${disk}) in
    ${A.uuid}) partition=${disk}p${A.number} ;;
    ${B.uuid}) partition=${disk}p${B.number} ;;
    *) exit 1 ;;
  esac
  debugfs -R 'cat lib/os-release' $partition >/usr/lib/os-release
  grep -q ${RELEASES.dies} /usr/lib/os-release || break
done
mount -o ro $partition /run/usr
for directory in bin sbin lib lib64 libexec share; do mount --bind /usr/$directory /run/usr/$directory; done
mount --rbind /run/usr /usr
umount -R /run/usr`

export class RealFlatcar implements FlatcarMachine {
  readonly #machine: SystemdMachine
  readonly #disk: string
  readonly shell: Shell
  readonly record: string

  private constructor(root: string) {
    this.#machine = new SystemdMachine(root)
    this.#disk = this.#machine.addDisk(4 * 1024 * 1024)
    this.shell = this.#machine.shell
    this.record = this.#machine.record
  }

  static async installed(root: string): Promise<RealFlatcar> {
    const flatcar = new RealFlatcar(root)
    try {
      await flatcar.#install()
    } catch (error) {
      await flatcar.remove()
      throw error
    }
    return flatcar
  }

  async engine(): Promise<SlotEngine> {
    return this.#machine.engine(new FlatcarTool(this.shell, this.#machine.directory))
  }

  target(version: Version): StageTarget {
    return releaseTarget(version)
  }

  async boot(): Promise<string> {
    await this.#machine.boot({ mountRoot: OVERLAY, init: bootLoader(this.#disk) })
    return releaseName(await this.#machine.sh('. /etc/os-release; printf %s "$VERSION"'))
  }

  async awaitBootMark(): Promise<void> {
    const isSettled = `! systemctl is-active update-engine || cgpt show "$(rootdev -s /usr)" | grep successful=1`
    await until(
      'update_engine marks the boot',
      async () => (await this.shell.run('sh', ['-c', isSettled])).exitCode === 0,
      { timeoutMs: 300_000 },
    )
  }

  async disconnect(): Promise<StageTarget> {
    await this.#machine.sh('systemctl stop releases.service')
    return releaseTarget('v2')
  }

  settings(): Promise<string> {
    return flatcarSettings(this.shell)
  }

  remove(): Promise<void> {
    return this.#machine.remove()
  }

  async #install(): Promise<void> {
    await this.#machine.start()
    await this.#machine.sh(PUBLISH)
    await this.#machine.sh(CONFIGURE, OWNERS_CONFIG)
    await this.#machine.sh(PARTITION, this.#disk)
    await this.#machine.stop()
    execFileSync('partx', ['--add', this.#disk])
    await this.boot()
  }
}
