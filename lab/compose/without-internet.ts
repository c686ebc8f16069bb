/**
 * Writes compose.override.yaml for a Docker engine without internet access. Local mirrors replace GitHub and Docker
 * Hub. The machines keep the privileges and the configuration from compose.yaml.
 */
import { hash } from 'node:crypto'
import { constants, readFileSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { stringify } from 'yaml'
import { OFFICIAL_K3S } from '../../src/core/kubernetes/k3s-release.ts'
import { hostArchitecture } from '../../src/host/distribution/kubernetes/binary/elf.ts'
import { fillMirror, registriesYaml } from '../k3s/image-mirror.ts'
import { installK3s } from '../k3s/install.ts'
import { k3sVersion } from '../k3s/release.ts'
import { archivesFor } from '../k3s/with-add-ons.ts'
import { installMissing } from '../machines/packages.ts'
import { fileIn } from '../machines/real-program.ts'

export const NODE_IN_IMAGE = '/usr/local/bin/node'
const NODE_IMAGE = 'node:26-bookworm-slim'
const REGISTRY_PROGRAM = '/usr/bin/docker-registry'

const MIRROR = "http.createServer((_, answer) => answer.end(fs.readFileSync('/k3s'))).listen(80)"

/** The fake k3s runs no pods, so this web server replaces the Ingress as the proxy's backend. */
const WITH_SHOP = `
node -e "http.createServer((_, answer) => answer.end('Welcome to the shop.')).listen(80)" &
exec sh /opt/compose/node.sh`

/** node.sh mounts /var/lib/etc-rancher on /etc/rancher. */
const WITH_REGISTRY = `
echo '${registriesYaml('registry')}' | install -D -m 644 /dev/stdin /var/lib/etc-rancher/k3s/registries.yaml
exec sh /opt/compose/node.sh`

/**
 * Replaces the example app on the fake k3s, where its pods would never start and the status would report it as down.
 */
const SHOP_WITHOUT_PODS = 'apiVersion: v1\nkind: ConfigMap\nmetadata: {name: shop, namespace: default}\n'

/**
 * @param scratch a directory outside the clone, which is the context of the image build
 * @returns whether the machines get the real k3s, which K3S_BIN names
 */
export async function prepareOffline(
  clone: string,
  scratch: string,
  env: NodeJS.ProcessEnv,
): Promise<boolean> {
  const real = fileIn(env, 'K3S_BIN')
  const version = real === null ? OFFICIAL_K3S.tested.version : await k3sVersion(real)
  const k3s = real ?? (await installK3s(join(clone, 'k3s'), { version, node: NODE_IN_IMAGE }))
  if (real === null) writeFileSync(join(clone, 'config/examples/shop.yaml'), SHOP_WITHOUT_PODS)
  const mirror = {
    image: NODE_IMAGE,
    command: ['node', '-e', MIRROR],
    init: true,
    volumes: [`${k3s}:/k3s:ro`],
  }
  const mirrors = real === null ? { mirror } : { mirror, registry: await registryService(scratch, env) }
  const node = {
    depends_on: Object.keys(mirrors),
    environment: {
      MUSTER_K3S_MIRROR: 'http://mirror',
      MUSTER_K3S_TESTED: `${version} ${hostArchitecture()}=${hash('sha256', readFileSync(k3s))}`,
    },
    command: ['sh', '-c', real === null ? WITH_SHOP : WITH_REGISTRY],
  }
  const nodes = Object.fromEntries([1, 2, 3, 4, 5].map((number) => [`node-${number}`, node]))
  writeFileSync(join(clone, 'compose.override.yaml'), stringify({ services: { ...mirrors, ...nodes } }))
  return real !== null
}

/** Returns the Compose service of a registry that has the images of k3s and of the shop. */
async function registryService(scratch: string, env: NodeJS.ProcessEnv): Promise<object> {
  const images = fileIn(env, 'K3S_IMAGES', constants.R_OK)
  if (images === null) throw new Error('K3S_BIN needs K3S_IMAGES, with the images of k3s')

  await installMissing('registry', console.log)
  const directory = join(scratch, 'registry')
  return {
    image: NODE_IMAGE,
    command: await fillMirror(directory, '/registry', await archivesFor(images, scratch)),
    init: true,
    volumes: [`${REGISTRY_PROGRAM}:${REGISTRY_PROGRAM}:ro`, `${directory}:/registry:ro`],
  }
}
