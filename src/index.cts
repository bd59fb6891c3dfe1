/** The same face for `require('gramme')`. */
type Gramme = typeof import('./index.ts', { with: { 'resolution-mode': 'import' }});

const gramme: Gramme = {
  connect: (hosts, options) => require('./client.cjs').connect(hosts, options),
  start: async (directives) => (await import('./index.js')).start(directives),
  startCluster: async (nodes, directives) => (await import('./index.js')).startCluster(nodes, directives),
};

module.exports = gramme;
