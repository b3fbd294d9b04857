<?xml version="1.0" encoding="utf-8"?>
<service>
  <short>weft</short>
  <description>Sessions, gossip and VXLAN between the nodes of a weft cluster.</description>
  <port protocol="tcp" port="2377"/>
  <port protocol="tcp" port="7946"/>
  <port protocol="udp" port="7946"/>
  <port protocol="udp" port="4789"/>
  <port protocol="udp" port="4790"/>
</service>
