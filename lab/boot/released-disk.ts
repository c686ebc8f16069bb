/** Builds the disk image of an earlier release with that release's own `image make`, Debian system and GRUB. */
import { join } from 'node:path'
import { execa } from 'execa'
import type { Released } from '../machines/released.ts'

const MAKE_ROOT = `
const { makeDebianRoot } = await import('./lab/boot/debian-image.ts')
await makeDebianRoot(...process.argv.slice(1))
`

/** Writes the disk image for a single-machine cluster to `disk`. */
export async function makeReleasedDisk(
  { directory, program }: Released,
  cloudConfig: string,
  disk: string,
): Promise<void> {
  const inSource = execa({ cwd: join(directory, 'source') })
  const { stdout } = await inSource(process.execPath, ['scripts/build.ts'])
  const deb = stdout.split('\n').find((line) => line.endsWith('.deb'))
  if (deb === undefined) throw new Error('the release’s build makes no Debian package')
  const root = join(directory, 'root')
  await inSource(process.execPath, ['--input-type=module', '--eval', MAKE_ROOT, deb, root])
  const [node = '', ...muster] = program.argv
  await execa(node, [...muster, 'image', 'make', root, cloudConfig, '--output', disk, '--one-machine'])
}
