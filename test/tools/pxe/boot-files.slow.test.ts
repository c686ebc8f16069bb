/** Tests which boot loaders an OS image offers to machines. test/boot/secure-boot.test.ts boots the real ones. */
import { mkdirSync, readFileSync, writeFileSync } from 'node:fs'
import { dirname, join } from 'node:path'
import { expect, it } from 'vitest'
import { makeFileSystem } from '../../../src/host/os/images/file-system.ts'
import { type BootLoaders, extractBootLoaders } from '../../../src/tools/disk-images/boot-loaders.ts'
import { writeBootLoaders } from '../../../src/tools/pxe/boot-files.ts'
import { useEmptyDirectory } from '../../directories.ts'

const KERNEL = 'boot/vmlinuz'
const SHIM = 'usr/lib/shim/shimx64.efi.signed'
const NETWORK_GRUB = 'usr/lib/grub/x86_64-efi-signed/grubnetx64.efi.signed'
const NIC = { name: 'eth0', address: '192.0.2.1', netmask: '255.255.255.0' }

/** Builds the headers of an x86-64 UEFI executable, followed by this text. */
function program(text: string, certificateBytes = 1_472): Buffer {
  const head = Buffer.alloc(512)
  head.write('MZ')
  head.writeUInt32LE(0x80, 0x3c)
  head.write('PE\0\0\x64\x86', 0x80, 'latin1')
  head.writeUInt32LE(certificateBytes, 0x12c)
  return Buffer.concat([head, Buffer.from(text)])
}
type Files = Readonly<Record<string, Buffer | null>>
const DEBIAN_13: Files = {
  [KERNEL]: program('kernel'),
  [SHIM]: program('shim'),
  'usr/lib/grub/x86_64-efi-signed/grubx64.efi.signed': program('grub'),
  [NETWORK_GRUB]: program('setting values from proxy offer'),
}
const DEBIAN_12: Files = { ...DEBIAN_13, [NETWORK_GRUB]: program('grub') }

const directory = useEmptyDirectory()

async function programsOf(files: Files): Promise<BootLoaders> {
  const [tree, image] = [join(directory, 'tree'), join(directory, 'system.img')]
  for (const [path, bytes] of Object.entries(files)) {
    mkdirSync(dirname(join(tree, path)), { recursive: true })
    if (bytes !== null) writeFileSync(join(tree, path), bytes)
  }
  await makeFileSystem(tree, image)
  return extractBootLoaders(image, directory)
}

it.each([
  ['Debian 13’s Secure Boot shim even if another host is the DHCP server', DEBIAN_13, false, null],
  ['Debian 12’s Secure Boot shim if it also acts as the DHCP server (--dhcp)', DEBIAN_12, true, null],
  [
    'an unsigned boot loader for Debian 12, with an explanation, if another host is the DHCP server',
    DEBIAN_12,
    false,
    /beside a DHCP server.*next-server 192\.0\.2\.1/,
  ],
  [
    'an unsigned boot loader for an OS image without shim, and says to turn off Secure Boot',
    { ...DEBIAN_13, [SHIM]: null },
    true,
    /switch Secure Boot off/,
  ],
  [
    'an unsigned boot loader for an unsigned kernel, and says to turn off Secure Boot',
    { ...DEBIAN_13, [KERNEL]: program('', 0) },
    true,
    /switch Secure Boot off/,
  ],
])('the PXE install server offers %s', async (_, files, isDhcp, why) => {
  const [tftp, any] = [join(directory, 'tftp'), join(directory, 'tree', KERNEL)]
  const installer = {
    kernel: any,
    initrd: any,
    volumeId: '',
    consoles: '',
    bootLoaders: await programsOf(files),
  }
  const offer = await writeBootLoaders(tftp, installer, { nic: NIC, isDhcp, isUnsigned: false })
  const offered = readFileSync(join(tftp, offer.files.get(7) ?? ''))
  expect(offer.unsignedBecause).toEqual(why === null ? null : expect.stringMatching(why))
  expect(offered.equals(program('shim'))).toBe(why === null)
  expect(offered.includes('set root=(tftp,192.0.2.1)')).toBe(why !== null)
})

it('network boot rejects an OS image for an unsupported CPU architecture', async () => {
  const riscv = program('kernel').fill(Buffer.from([0x64, 0x50]), 0x84, 0x86)
  await expect(programsOf({ [KERNEL]: riscv })).rejects.toThrow('unsupported architecture: riscv64')
})
