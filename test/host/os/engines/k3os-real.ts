/**
 * A machine that is upgraded by the real, statically linked k3os program. Each release's container is a directory, and
 * a chroot stands in for `k3s ctr run`.
 */
import { K3osTool } from '../../../../src/host/os/engines/k3os.ts'
import type { Shell } from '../../../../src/host/os/shell.ts'
import type { SlotEngine, StageTarget } from '../../../../src/host/os/slot-engine.ts'
import type { Version } from '../slot-engine.ts'
import {
  type Component,
  type K3osMachine,
  RELEASES,
  releaseTarget,
  SYSTEM,
  selectedComponents,
} from './k3os-cases.ts'
import { RealMachine } from './real-machine.ts'

/** Creates a release's container. A script stands in for the release's own k3os, whose version is compiled in. */
const PUBLISH = `
mkdir -p /registry/$0/host /registry/$0/sbin /registry/$0/proc /registry/$0${SYSTEM}
cp /usr/sbin/k3os /registry/$0/sbin/
cd /registry/$0${SYSTEM}
mkdir -p k3os/$0 k3s/$1 kernel/$2
printf '#!/bin/sh\\necho k3os version %s\\n' $0 >k3os/$0/k3os
chmod +x k3os/$0/k3os
touch k3s/$1/k3s kernel/$2/kernel.squashfs
ln -s $0 k3os/current
ln -s $1 k3s/current
ln -s $2 kernel/current`

const K3S = `#!/bin/sh -e
case $2 in
  images) exec test -d "/registry/\${4##*:}" ;;
  containers) exit 1 ;;
esac
image=/registry/\${7##*:}
shift 8
exec unshare --mount sh -ec 'mount --rbind / $0/host; mount -t proc none $0/proc; exec chroot $0 "$@"' "$image" "$@"
`

const INSTALL = `
mkdir -p ${SYSTEM}
mke2fs -q -t ext4 -d /registry/v1${SYSTEM} "$0"
printf %s "$1" >/usr/local/bin/k3s
chmod +x /usr/local/bin/k3s
ln -s ${SYSTEM}/k3os/current/k3os /usr/local/bin/k3os`

/** As on k3OS, /k3os/system is a read-only bind mount, and os-release comes from the booted root file system. */
const bootScript = (disk: string): string => `
mkdir /run/k3os /run/state
mount ${disk} /run/state
mount --bind -o ro /run/state ${SYSTEM}
printf 'ID=k3os\\nVERSION_ID="%s"\\n' $(readlink ${SYSTEM}/k3os/current) >/etc/os-release`

export class RealK3os implements K3osMachine {
  readonly #machine: RealMachine
  readonly #disk: string
  readonly shell: Shell
  readonly record: string

  private constructor(root: string) {
    this.#machine = new RealMachine(root)
    this.#disk = this.#machine.addDisk(8 * 1024 * 1024)
    this.shell = this.#machine.shell
    this.record = this.#machine.record
  }

  static async installed(root: string): Promise<RealK3os> {
    const k3os = new RealK3os(root)
    try {
      await k3os.#install()
    } catch (error) {
      await k3os.remove()
      throw error
    }
    return k3os
  }

  async engine(): Promise<SlotEngine> {
    return this.#machine.engine(new K3osTool(this.shell, this.#machine.directory))
  }

  target(version: Version): StageTarget {
    return releaseTarget(version)
  }

  async boot(): Promise<string> {
    await this.#machine.start({ init: bootScript(this.#disk) })
    return await this.#machine.sh('. /etc/os-release; printf %s "$VERSION_ID"')
  }

  async breakCopy(component: Component): Promise<void> {
    await this.#machine.sh('ln -s v2 /run/state/$0/current.tmp', component)
  }

  async disconnect(): Promise<StageTarget> {
    await this.#machine.sh('rm -r /registry')
    return releaseTarget('v2')
  }

  async settings(): Promise<string> {
    return JSON.stringify(await selectedComponents(this.shell))
  }

  remove(): Promise<void> {
    return this.#machine.remove()
  }

  async #install(): Promise<void> {
    await this.#machine.start()
    for (const { k3os, k3s, kernel } of Object.values(RELEASES))
      await this.#machine.sh(PUBLISH, k3os, k3s, kernel)
    await this.#machine.sh(INSTALL, this.#disk, K3S)
    await this.boot()
  }
}
