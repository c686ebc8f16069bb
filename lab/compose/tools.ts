/**
 * Installs current versions of Docker Compose and kubectl from conda-forge, because Debian 12 has only Compose 1.29.
 */
import { mkdirSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { execa } from 'execa'
import { errorCode } from '../../src/core/base/error-text.ts'
import { cached } from './cache.ts'

const PACKAGES = ['docker-compose>=5', 'kubernetes-client']

/** Writes the Docker client configuration to `directory`, and returns the environment that selects the tools. */
export async function installTools(directory: string): Promise<Record<string, string>> {
  const bin = join(await cached('tools', PACKAGES.join(' '), install), 'bin')
  mkdirSync(directory, { recursive: true })
  writeFileSync(join(directory, 'config.json'), JSON.stringify({ cliPluginsExtraDirs: [bin] }))
  // BuildKit would need buildx. Debian 12 has none, and Compose refuses conda-forge's, which reports no version.
  return { DOCKER_CONFIG: directory, DOCKER_BUILDKIT: '0', PATH: `${bin}:${process.env.PATH}` }
}

async function install(prefix: string): Promise<void> {
  console.log(`installing ${PACKAGES.join(', ')} with micromamba`)
  try {
    await execa('micromamba', [
      'create',
      '--yes',
      '--prefix',
      prefix,
      '--channel',
      'conda-forge',
      ...PACKAGES,
    ])
  } catch (error) {
    if (errorCode(error) !== 'ENOENT') throw error
    throw new Error(
      'install micromamba, or test with the Docker of this machine and the internet: --official',
    )
  }
}
