/** A real registry that takes the place of Docker Hub, for machines that start without images. */
import { mkdirSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { execa } from 'execa'
import { stringify } from 'yaml'
import * as z from 'zod'
import { startLocalRegistry } from '../machines/container-registry.ts'

const PORT = 5_000
const TagList = z.object({ Tags: z.array(z.string()) })

/**
 * Pushes all images of the archives into a registry that is stored in `directory`.
 * @param mountPath the path at which the registry's machine sees `directory`. It may be read-only.
 * @returns the command that serves the images there, without TLS and without a password
 */
export async function fillMirror(
  directory: string,
  mountPath: string,
  archives: readonly string[],
): Promise<string[]> {
  mkdirSync(directory, { recursive: true })
  using registry = await startLocalRegistry(directory)

  for (const archive of archives) {
    const { stdout } = await execa('skopeo', ['list-tags', `docker-archive:${archive}`])
    for (const name of TagList.parse(JSON.parse(stdout)).Tags) {
      const source = `docker-archive:${archive}:${name}`
      const target = `docker://${registry.host}/${withoutRegistry(name)}`
      const fastest = ['--dest-compress-format=gzip', '--dest-compress-level=1']
      await execa('skopeo', ['copy', '--quiet', ...fastest, ...registry.pushOptions, source, target])
    }
  }

  const config = {
    version: 0.1,
    log: { level: 'warn', accesslog: { disabled: true } },
    storage: { filesystem: { rootdirectory: join(mountPath, 'storage') } },
    http: { addr: `:${PORT}` },
  }
  writeFileSync(join(directory, 'mirror.yml'), stringify(config))
  return ['docker-registry', 'serve', join(mountPath, 'mirror.yml')]
}

export const mirrorUrl = (host: string): string => `http://${host}:${PORT}`

/** Returns the registries.yaml with which k3s pulls the images of Docker Hub from the mirror on `host`. */
export const registriesYaml = (host: string): string =>
  stringify({ mirrors: { 'docker.io': { endpoint: [mirrorUrl(host)] } } })

const withoutRegistry = (name: string): string => name.replace(/^docker\.io\//, '')
