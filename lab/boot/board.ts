/** QEMU's arguments for a machine's CPU, firmware, disk and screen. */
import { copyFileSync, existsSync } from 'node:fs'
import { join } from 'node:path'

export interface Board {
  /** x64 by default. */
  readonly arch?: 'x64' | 'arm64'
  /** Defaults to BIOS on x64 and UEFI on arm64. Secure Boot is UEFI with Microsoft's keys enrolled. */
  readonly firmware?: 'BIOS' | 'UEFI' | 'Secure Boot'
  /** Makes the disk an NVMe drive with this serial number. By default it is a virtio disk. */
  readonly nvmeSerial?: string
  /** Whether to attach a monitor and a keyboard. */
  readonly hasScreen?: boolean
  readonly hasTpm?: boolean
  /** Limits the memory below 4 GiB, which is all that GRUB uses. */
  readonly lowMemoryMiB?: number
  /** Selects an x64 CPU without SSSE3 and AVX, whose emulation slows SHA-256 threefold and ChaCha20 ninefold. */
  readonly hasBasicCpu?: boolean
}

const ARCHITECTURES = {
  x64: {
    program: 'qemu-system-x86_64',
    // Disable ERMS, with which QEMU 7.2 takes seconds to clear a page of translated code byte by byte.
    // Disable FSRM too, because Linux 6.1 overwrites its own code on a CPU that has FSRM without ERMS.
    machine: ['-cpu', 'max,-erms,-fsrm'],
    screen: ['-device', 'VGA'],
    flash: (part: string, keys: string) => `/usr/share/OVMF/OVMF_${part}_4M${keys}.fd`,
  },
  arm64: {
    program: 'qemu-system-aarch64',
    // Avoid `-cpu max`, because its pointer authentication is slow to emulate.
    machine: ['-machine', 'virt', '-cpu', 'cortex-a72'],
    screen: ['-device', 'ramfb', '-device', 'qemu-xhci', '-device', 'usb-kbd'],
    flash: (part: string, keys: string) => `/usr/share/AAVMF/AAVMF_${part}${keys}.fd`,
  },
} as const

/** OVMF protects the Secure Boot keys with System Management Mode, which requires the q35 chipset. */
const SMM_ARGUMENTS = ['-machine', 'q35,smm=on', '-global', 'driver=cfi.pflash01,property=secure,value=on']

export const qemuFor = ({ arch = 'x64' }: Board): string => ARCHITECTURES[arch].program

/** @param directory the machine's directory, where the firmware variables persist across boots */
export function boardArguments(board: Board, directory: string, disk: string): readonly string[] {
  const { machine, screen } = ARCHITECTURES[board.arch ?? 'x64']
  const drive = `file=${disk},format=qcow2`
  return [
    ...(board.hasBasicCpu === true ? ['-cpu', 'qemu64,+rdrand'] : machine),
    ...firmwareArguments(board, directory),
    ...(board.lowMemoryMiB === undefined ? [] : ['-machine', `max-ram-below-4g=${board.lowMemoryMiB}M`]),
    ...(board.nvmeSerial === undefined
      ? ['-drive', `${drive},if=virtio`]
      : [
          '-drive',
          `${drive},if=none,id=disk`,
          '-device',
          `nvme,drive=disk,serial=${board.nvmeSerial},addr=8`,
        ]),
    ...(board.hasScreen === true ? screen : []),
  ]
}

function firmwareArguments({ arch = 'x64', firmware }: Board, directory: string): readonly string[] {
  if (arch === 'x64' && (firmware ?? 'BIOS') === 'BIOS') return []
  const { flash } = ARCHITECTURES[arch]
  const keys = firmware === 'Secure Boot' ? '.ms' : ''
  const variables = join(directory, 'variables.fd')
  if (!existsSync(variables)) copyFileSync(flash('VARS', keys), variables)
  return [
    ...(arch === 'x64' && firmware === 'Secure Boot' ? SMM_ARGUMENTS : []),
    ...['-drive', `if=pflash,format=raw,readonly=on,file=${flash('CODE', keys)}`],
    ...['-drive', `if=pflash,format=raw,file=${variables}`],
  ]
}
