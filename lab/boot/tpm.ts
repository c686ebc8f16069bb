/** Emulates a TPM 2.0 with swtpm. */
import { join } from 'node:path'
import { execa } from 'execa'

/** Starts a TPM that keeps its state in `directory`, and exits when QEMU disconnects. Returns QEMU's arguments. */
export async function startTpm(directory: string, boot: number): Promise<readonly string[]> {
  // The previous boot's TPM may still be running, and removes its own socket when it exits.
  const socket = join(directory, `tpm-${boot}`)
  const options = ['--tpmstate', `dir=${directory}`, '--ctrl', `type=unixio,path=${socket}`]
  await execa('swtpm', ['socket', '--tpm2', '--daemon', '--terminate', ...options], { stdio: 'ignore' })
  return [
    '-chardev',
    `socket,id=tpm,path=${socket}`,
    '-tpmdev',
    'emulator,id=tpm,chardev=tpm',
    '-device',
    'tpm-crb,tpmdev=tpm',
  ]
}
