/** Kairos' cloud-config in this boot: muster's provider writes it for the daemon. */
export const KAIROS_CLOUD_CONFIG = 'run/muster.told/cloud-config.yaml'

/** The last from `config_url`, on the persistent partition. */
export const LAST_CLOUD_CONFIG = 'usr/local/muster.told.yaml'

/** In the order in which Kairos merges them. */
export const CLOUD_DIRECTORIES: readonly string[] = ['oem', 'usr/local/cloud-config']
