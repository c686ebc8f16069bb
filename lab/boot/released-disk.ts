/**
 * Builds the disk image of a single-machine cluster with an earlier release's own commands, Debian system and GRUB.
 * Each function takes the text of a cloud-config, and writes the image to `disk`.
 */
import { writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { execa } from 'execa'
import type { Released } from '../machines/released.ts'

/** The cloud-config line that selects the smaller kernel for virtual machines. */
const VIRTUAL = 'image: {virtual: true}\n'

const MAKE_ROOT = `
const { makeDebianRoot } = await import('./lab/boot/debian-image.ts')
await makeDebianRoot(...process.argv.slice(1))
`

/** For 0.1.0, which has no `image build`. */
export async function makeDebian12Disk(released: Released, cloudConfig: string, disk: string): Promise<void> {
  const [node] = released.program.argv
  const inSource = execa({ cwd: join(released.directory, 'source') })
  const { stdout } = await inSource(node, ['scripts/build.ts'])
  const deb = stdout.split('\n').find((line) => line.endsWith('.deb'))
  if (deb === undefined) throw new Error('the release’s build makes no Debian package')
  const root = join(released.directory, 'root')
  await inSource(node, ['--input-type=module', '--eval', MAKE_ROOT, deb, root])
  await runImageCommand(released, ['make', root], cloudConfig, disk)
}

export async function buildReleasedDisk(
  released: Released,
  cloudConfig: string,
  disk: string,
): Promise<void> {
  await runImageCommand(released, ['build'], `${cloudConfig}${VIRTUAL}`, disk)
}

async function runImageCommand(
  { directory, program }: Released,
  command: readonly string[],
  cloudConfig: string,
  disk: string,
): Promise<void> {
  const file = join(directory, 'cloud-config.yaml')
  writeFileSync(file, cloudConfig, { mode: 0o600 })
  const [node, ...muster] = program.argv
  const args = [...muster, 'image', ...command, file, '--output', disk, '--one-machine']
  const env = { MUSTER_CONTEXTS: join(directory, 'contexts.yaml') }
  await execa(node, args, { env, stdin: 'ignore' })
}
