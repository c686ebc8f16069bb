/** Defines the paths of the TLS certificates that etcd and the daemon use to connect to the datastore. */
import { join } from 'node:path'

/** Paths of PEM files. `server`, `peer` and `client` each contain both a certificate and its private key. */
export interface CredentialPaths {
  readonly ca: string
  readonly server: string
  readonly peer: string
  readonly client: string
}

export const credentialPaths = (directory: string): CredentialPaths => ({
  ca: join(directory, 'ca.pem'),
  server: join(directory, 'server.pem'),
  peer: join(directory, 'peer.pem'),
  client: join(directory, 'client.pem'),
})
