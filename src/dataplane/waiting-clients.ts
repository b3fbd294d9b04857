/** The control thread's view of the clients on this node that wait for a backend. */
export interface WaitingClients {
  /**
   * Returns the number of waiting clients by service ID, without zeros. Each held SYN counts as one
   * client. All datagrams that recently found no backend count as one client together.
   */
  counts(): ReadonlyMap<string, number>;
  /**
   * Calls `onWaiting` as soon as a service gets its first waiting client. Uses no timer.
   *
   * @returns a function that ends the calls
   */
  watch(onWaiting: (serviceId: string) => void): () => void;
}
