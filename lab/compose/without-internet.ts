/**
 * Writes compose.override.yaml for a Docker engine without internet access. A local mirror replaces GitHub, and image
 * archives replace the registries. The machines keep the privileges and the configuration from compose.yaml.
 */
import { hash } from 'node:crypto'
import { constants, readFileSync, statSync, writeFileSync } from 'node:fs'
import { basename, join } from 'node:path'
import { stringify } from 'yaml'
import { OFFICIAL_K3S } from '../../src/core/kubernetes/k3s-release.ts'
import { ownArchitecture } from '../../src/host/distribution/kubernetes/program/elf.ts'
import { installK3s } from '../k3s/install.ts'
import { k3sVersion } from '../k3s/release.ts'
import { fileIn } from '../machines/real-program.ts'

export const NODE_IN_IMAGE = '/usr/local/bin/node'
const IMAGES = '/var/lib/rancher/k3s/agent/images'

const MIRROR = "http.createServer((_, answer) => answer.end(fs.readFileSync('/k3s'))).listen(80)"

/** The fake k3s runs no pods, so this web server replaces the Ingress as the proxy's backend. */
const WITH_SHOP = `
node -e "http.createServer((_, answer) => answer.end('Welcome to the shop.')).listen(80)" &
exec sh /opt/compose/node.sh`

/**
 * Replaces the example app on the fake k3s, where its pods would never start and the status would report it as down.
 */
const SHOP_WITHOUT_PODS = 'apiVersion: v1\nkind: ConfigMap\nmetadata: {name: shop, namespace: default}\n'

/** @returns whether the machines get the real k3s, which K3S_BIN names */
export async function prepareOffline(clone: string, env: NodeJS.ProcessEnv): Promise<boolean> {
  const real = fileIn(env, 'K3S_BIN')
  const version = real === null ? OFFICIAL_K3S.tested.version : await k3sVersion(real)
  const k3s = real ?? (await installK3s(join(clone, 'k3s'), { version, node: NODE_IN_IMAGE }))
  if (real === null) writeFileSync(join(clone, 'config/examples/shop.yaml'), SHOP_WITHOUT_PODS)
  const node = {
    depends_on: ['mirror'],
    environment: {
      MUSTER_K3S_MIRROR: 'http://mirror',
      MUSTER_K3S_TESTED: `${version} ${ownArchitecture()}=${hash('sha256', readFileSync(k3s))}`,
    },
    ...(real === null ? { command: ['sh', '-c', WITH_SHOP] } : { volumes: realParts(env) }),
  }
  const mirror = {
    image: 'node:24-bookworm-slim',
    command: ['node', '-e', MIRROR],
    init: true,
    volumes: [`${k3s}:/k3s:ro`],
  }
  const nodes = Object.fromEntries([1, 2, 3, 4, 5].map((number) => [`node-${number}`, node]))
  writeFileSync(join(clone, 'compose.override.yaml'), stringify({ services: { mirror, ...nodes } }))
  return real !== null
}

function realParts(env: NodeJS.ProcessEnv): string[] {
  const images = fileIn(env, 'K3S_IMAGES', constants.R_OK)
  if (images === null) throw new Error('K3S_BIN needs K3S_IMAGES, with the images of k3s and of the shop')
  return [`${images}:${statSync(images).isDirectory() ? IMAGES : join(IMAGES, basename(images))}:ro`]
}
