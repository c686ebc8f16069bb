/** Builds image archives in the `docker save` format from the host's programs, without a registry. */
import { createHash } from 'node:crypto'
import { copyFileSync, mkdirSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { dirname, join } from 'node:path'
import { execa } from 'execa'
import { BUSYBOX_PATH, staticBusybox } from '../machines/busybox.ts'

export interface ContainerImage {
  /** The full image names, with registry and tag. */
  readonly names: readonly string[]
  /** The host files to copy into the image, at the same paths. BusyBox is always the static build. */
  readonly files: readonly string[]
  readonly command: readonly string[]
}

export async function writeImages(path: string, images: readonly ContainerImage[]): Promise<void> {
  const scratch = mkdtempSync(join(tmpdir(), 'muster-images-'))
  try {
    const manifest = []
    for (const [index, { names, files, command }] of images.entries()) {
      const root = join(scratch, `root-${index}`)
      for (const each of ['/tmp', '/etc']) mkdirSync(join(root, each), { recursive: true })
      writeFileSync(join(root, 'etc/passwd'), 'root:x:0:0:root:/:/bin/sh\n')
      writeFileSync(join(root, 'etc/group'), 'root:x:0:\n')
      for (const file of files) {
        mkdirSync(join(root, dirname(file)), { recursive: true })
        copyFileSync(file === BUSYBOX_PATH ? staticBusybox() : file, join(root, file))
      }
      const layer = `layer-${index}.tar`
      await execa('tar', ['--owner=0', '--group=0', '-C', root, '-cf', join(scratch, layer), '.'])
      const digest = createHash('sha256')
        .update(readFileSync(join(scratch, layer)))
        .digest('hex')
      const config = {
        architecture: process.arch === 'x64' ? 'amd64' : process.arch,
        os: 'linux',
        config: { Cmd: command, Env: ['PATH=/usr/sbin:/usr/bin:/sbin:/bin'] },
        rootfs: { type: 'layers', diff_ids: [`sha256:${digest}`] },
      }
      writeFileSync(join(scratch, `config-${index}.json`), JSON.stringify(config))
      manifest.push({ Config: `config-${index}.json`, RepoTags: names, Layers: [layer] })
    }
    writeFileSync(join(scratch, 'manifest.json'), JSON.stringify(manifest))
    const parts = images.flatMap((_, index) => [`config-${index}.json`, `layer-${index}.tar`])
    await execa('tar', ['-C', scratch, '-cf', path, 'manifest.json', ...parts])
  } finally {
    rmSync(scratch, { recursive: true })
  }
}

export async function withLibraries(program: string): Promise<string[]> {
  // ldd fails for a static program, which needs no libraries.
  const { stdout } = await execa('ldd', [program], { reject: false })
  return [program, ...(stdout.match(/\/\S+\.so\S*/g) ?? [])]
}
