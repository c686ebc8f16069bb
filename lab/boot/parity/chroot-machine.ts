/** A machine whose boot scripts run in a chroot. It has no kernel, boot loader or services. */
import { linkSync, mkdirSync, mkdtempSync, renameSync, rmSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { execa } from 'execa'

const NAMESPACES = ['--mount', '--net', '--uts', '--pid', '--fork', '--kill-child']

export class ChrootMachine {
  readonly #disk: string

  /** Installs a slot image, which must be on the file system of `directory`. */
  constructor(directory: string, image: string, cloudConfig: string) {
    this.#disk = mkdtempSync(join(directory, 'machine-'))
    for (const name of ['root', 'state/cOS', 'recovery', 'oem', 'persistent'])
      mkdirSync(join(this.#disk, name), { recursive: true })
    writeFileSync(join(this.#disk, 'oem/90_custom.yaml'), cloudConfig, { mode: 0o600 })
    linkSync(image, join(this.#disk, 'recovery/recovery.img'))
    linkSync(image, this.#slot('active'))
  }

  /** Makes an image the active slot, as an upgrade or a rollback does. */
  switchTo(image: string): void {
    rmSync(this.#slot('passive'), { force: true })
    renameSync(this.#slot('active'), this.#slot('passive'))
    linkSync(image, this.#slot('active'))
  }

  /** Boots the machine, and returns the output of a shell command. */
  async boot(command: string): Promise<string> {
    const script = join(import.meta.dirname, 'boot.sh')
    return (await execa('unshare', [...NAMESPACES, 'sh', script, this.#disk, command])).stdout
  }

  #slot(name: string): string {
    return join(this.#disk, `state/cOS/${name}.img`)
  }
}
