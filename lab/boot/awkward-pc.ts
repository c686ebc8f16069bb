/** A PC with the features that break boot loaders and installers, and that QEMU's default machine lacks. */
import { mkdtempSync } from 'node:fs'
import { dirname, join } from 'node:path'
import { execa } from 'execa'
import { readDiskImage } from '../../src/tools/pxe/disk-image.ts'
import type { Board } from './board.ts'

export const AWKWARD_PC = {
  firmware: 'Secure Boot',
  nvmeSerial: 'S5GXNF0R',
  hasScreen: true,
  hasTpm: true,
  // This is less than the size of a slot.
  lowMemoryMiB: 512,
} as const satisfies Board

export const OTHER_SYSTEM_STARTED = 'the system of the other disk has started'

/** A second disk, which the firmware lists before the machine's own disk. */
export class OtherDisk {
  readonly #path: string

  private constructor(path: string) {
    this.#path = path
  }

  /** The disk cannot boot yet, so that the first boot reaches the installer, as a person's choice in the menu would. */
  static async in(directory: string): Promise<OtherDisk> {
    const path = join(mkdtempSync(join(directory, 'other-disk-')), 'disk.img')
    await execa('mformat', ['-i', path, '-C', '-F', '-T', '131072', '::'])
    return new OtherDisk(path)
  }

  /** QEMU's arguments. The firmware orders disks by PCI address, and an NVMe disk has address 8. */
  get device(): readonly string[] {
    return [
      '-drive',
      `if=none,id=other,file=${this.#path},format=raw`,
      '-device',
      'virtio-blk-pci,drive=other,addr=7',
    ]
  }

  /** Installs the signed shim and GRUB of a disk image, with a configuration that only prints a line. */
  async makeBootable(image: string): Promise<void> {
    const { partitionOffsets: begins } = await readDiskImage(image)
    const inFolder = execa({ cwd: dirname(this.#path) })
    await inFolder('mcopy', ['-s', '-i', `${image}@@${begins.get('efi')}`, '::/EFI', '.'])
    await inFolder('tee', ['EFI/debian/grub.cfg'], { input: `echo ${OTHER_SYSTEM_STARTED}\n` })
    await inFolder('mcopy', ['-s', '-i', this.#path, 'EFI', '::/'])
  }
}
